package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/apparmor"
)

// Free space thresholds. The store preallocates 64 MiB for its log, and images need the rest.
const (
	minDisk   = 256 << 20
	lowDisk   = 2 << 30
	minInodes = 10_000
)

func storage(h Host) Finding {
	d := h.Disk
	remount := func(options string) shellword.Remedy {
		return shellword.Remedyf("run %q and correct /etc/fstab; or use --root-dir with another directory", shellword.Command("mount").Flag("-o", "remount,"+options).Arg(d.MountPoint))
	}
	allowDevices := remount("dev,suid")
	found := fmt.Sprintf("%s: %s, %d MiB free", d.Path, orUnknown(d.Type), d.Free>>20)
	switch {
	case d.Err != nil:
		return Finding{"disk", Error, fmt.Sprintf("%s: %v", d.Path, d.Err), "all of the node's state is stored there", "--root-dir with another directory"}
	case d.ReadOnly:
		return Finding{"disk", Error, d.Path + " is mounted read-only", "all of the node's state is stored there", h.diskRemedy(remount("rw"))}
	case d.NoExec:
		return Finding{"disk", Error, d.Path + " is mounted noexec", "binaries in containers cannot be executed from there", h.diskRemedy(remount("exec"))}
	case d.NoDev || d.NoSUID:
		return Finding{"disk", Warning, d.Path + " is mounted nodev or nosuid", "devices and set-user-ID binaries in containers do not work from there", h.byEnvironment(allowDevices, shellword.Remedyf("add the options to the volume: -v holdfast:%s:dev,suid", h.Root), allowDevices)}
	case d.Free < minDisk:
		return Finding{"disk", Error, found, "the store alone preallocates 64 MiB", "free some space, or --root-dir on another disk"}
	case d.Free < lowDisk:
		return Finding{"disk", Warning, found, "images, logs and volumes of pods are stored there", "free some space, or --root-dir on another disk"}
	case !d.Persistent:
		return Finding{"disk", Warning, found, "it is in memory: all of the node's state is lost at a reboot", "--root-dir on a disk"}
	}
	return ok("disk", "%s", found)
}

func orUnknown(s string) string {
	if s == "" {
		return "unknown filesystem"
	}
	return s
}

func inodes(h Host) Finding {
	switch {
	case h.Disk.Err != nil || h.Disk.FreeFiles < 0:
		return Finding{}
	case h.Disk.FreeFiles < minInodes:
		return Finding{"inodes", Warning, fmt.Sprintf("%d free in %s", h.Disk.FreeFiles, h.Disk.Path), "an image has thousands of files", "remove small files, or --root-dir on another disk"}
	}
	return ok("inodes", "%d free", h.Disk.FreeFiles)
}

// unsupportedUpper lists the filesystems that overlayfs does not support as its upper directory
// (Documentation/filesystems/overlayfs in the kernel's sources).
var unsupportedUpper = []string{"overlay", "nfs", "cifs", "fuse", "vfat", "ecryptfs", "squashfs"}

func overlay(h Host) Finding {
	if h.Endpoint != "" {
		return Finding{} // an external runtime stores its images elsewhere
	}
	const otherDisk = "--root-dir on ext4, xfs or btrfs"
	if kind := cmp.Or(h.ImageFS, h.Disk.Type); slices.Contains(unsupportedUpper, kind) {
		return Finding{"overlay", Error, fmt.Sprintf("%s is %s", h.Disk.Path, kind), "overlayfs does not support it as an upper directory", h.diskRemedy(otherDisk)}
	}
	if err := h.Tries.Overlay; err != nil {
		remedy := h.diskRemedy(otherDisk)
		switch {
		case errors.Is(err, unix.ENODEV):
			remedy = h.moduleRemedy("overlay")
		case errors.Is(err, fs.ErrPermission):
			remedy = h.privilegeRemedy(otherDisk)
		}
		return Finding{"overlay", Error, fmt.Sprintf("in %s: %v", h.Disk.Path, err), "a container's root filesystem is an overlay on its image", remedy}
	}
	if strings.Contains(h.Filesystems, "\toverlay\n") || hasModule(h.Modules, "overlay") {
		return ok("overlay", "the kernel has it")
	}
	if h.Modules == "" {
		return Finding{} // the module may be loaded on demand
	}
	return Finding{"overlay", Error, "the kernel has no overlay filesystem", "a container's root filesystem is an overlay on its image", h.moduleRemedy("overlay")}
}

func seccomp(h Host) Finding {
	if h.Seccomp {
		return ok("seccomp", "the kernel has it")
	}
	return Finding{"seccomp", Warning, "the kernel has no seccomp filters", "pods get a seccomp profile by default, and do not start without that feature", "a kernel with CONFIG_SECCOMP_FILTER"}
}

func appArmor(h Host) Finding {
	const unconfined = "a pod with an appArmorProfile other than Unconfined does not start"
	switch {
	case h.Tries.AppArmor != nil:
		return Finding{
			"apparmor", Error, "profiles cannot be loaded: " + h.Tries.AppArmor.Error(), "containerd loads one for every container if apparmor_parser is installed",
			h.privilegeRemedy("remove apparmor_parser, or start the node unconfined"),
		}
	case h.OutdatedProfile:
		return Finding{
			"apparmor", Warning, "the loaded profile " + apparmor.Profile + " is outdated",
			"the processes of a container cannot signal each other, so databases such as PostgreSQL can hang",
			"reboot the host; if this warning returns, upgrade the host's other containerd to 2.4.3 or later, or update the profile in /etc/apparmor.d, and reboot again",
		}
	case h.AppArmor:
		return ok("apparmor", "on")
	case h.KernelAppArmor:
		return Finding{"apparmor", Note, "on in the kernel, but containerd cannot use it", unconfined, h.byEnvironment("install apparmor_parser", "", "")}
	}
	return Finding{"apparmor", Note, "off", unconfined, ""}
}

// seLinux is only a note, because a warning would stay in the status of a node whose directories have the label.
// An external runtime has its own setting, which containerd leaves off by default.
func seLinux(h Host) Finding {
	if !h.EnforcesSELinux || h.Endpoint != "" {
		return Finding{}
	}
	return Finding{
		"selinux", Note, "enforcing: a hostPath needs the label container_file_t",
		`the node does not relabel host directories, so a confined pod gets "Permission denied"`,
		`run "chcon -R -t container_file_t DIR" on a directory that only pods use, or give the pod seLinuxOptions: {type: spc_t}`,
	}
}

func userNamespaces(h Host) Finding {
	if h.UserNamespaces > 0 {
		return ok("user-namespaces", "%d at most", h.UserNamespaces)
	}
	return Finding{"user-namespaces", Note, "none are allowed", "processes in pods that create their own, such as browsers and builders, do not work", "sysctl user.max_user_namespaces=15000"}
}

func fuse(h Host) Finding {
	switch {
	case !h.HasScheduledBackups || h.EUID != 0:
		return Finding{}
	case h.Tries.FUSE != nil:
		return Finding{
			"fuse", Warning, h.Tries.FUSE.Error(), "without FUSE, each scheduled backup freezes pods until their changes are uploaded",
			h.byEnvironment("modprobe fuse, or a kernel that has it", "run modprobe fuse on the host, and restart the container",
				"give the container /dev/fuse; in Proxmox, add fuse=1 to its features"),
		}
	}
	return ok("fuse", "scheduled backups can use it")
}

func inotify(h Host) Finding {
	const minWatches, minInstances = 8192, 128
	switch {
	case h.InotifyWatches < 0:
		return Finding{"inotify", Warning, "the kernel has no inotify", "new files are noticed only by periodic scans", "a kernel with CONFIG_INOTIFY_USER"}
	case h.InotifyWatches < minWatches || h.InotifyInstances < minInstances:
		return Finding{
			"inotify", Warning, fmt.Sprintf("%d watches, %d instances", h.InotifyWatches, h.InotifyInstances),
			"they are shared by everything that root runs, in pods too",
			shellword.Remedyf("%s", shellword.Command("sysctl",
				fmt.Sprintf("fs.inotify.max_user_watches=%d", max(h.InotifyWatches, 8*minWatches)),
				fmt.Sprintf("fs.inotify.max_user_instances=%d", max(h.InotifyInstances, 8*minInstances)))),
		}
	}
	return ok("inotify", "%d watches, %d instances", h.InotifyWatches, h.InotifyInstances)
}

func pids(h Host) Finding {
	const low = 4096
	switch {
	case h.PIDs < 0:
		return Finding{}
	case h.PIDs < low:
		return Finding{"pids", Warning, fmt.Sprintf("%d at most", h.PIDs), "all pods share them", "sysctl kernel.pid_max=32768"}
	}
	return ok("pids", "%d at most", h.PIDs)
}

func openFileLimit(h Host) Finding {
	const low = 4096 // the kernel's default
	switch {
	case h.OpenFiles == 0:
		return Finding{}
	case h.OpenFiles <= low:
		return Finding{"open-files", Warning, fmt.Sprintf("%d at most", h.OpenFiles), "containers inherit this limit, and databases need more", "start the node after ulimit -n 65536, or with LimitNOFILE= in its unit"}
	}
	return ok("open-files", "%d at most", h.OpenFiles)
}
