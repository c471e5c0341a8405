package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	xtables "github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// probeTimeout bounds one subprocess or one request to a runtime.
const probeTimeout = 5 * time.Second

// versionFlags lists the binaries that are run to print their version. Running them detects a
// binary built for another architecture.
var versionFlags = map[string]string{"containerd": "--version", "runc": "--version", "containerd-shim-runc-v2": "-v"}

// runtimePrograms checks the binaries of the private container runtime.
func runtimePrograms(dir string, names []string) []Program {
	if dir == "" {
		return nil
	}
	var list []Program
	for _, name := range names {
		path := filepath.Join(dir, name)
		list = append(list, Program{Name: name, Path: path, Err: executable(path)})
	}
	return list
}

// queryVersions records the version of each program that can print one.
func queryVersions(ctx context.Context, programs []Program) {
	for i := range programs {
		p := &programs[i]
		if flag, ok := versionFlags[p.Name]; ok && p.Err == nil {
			p.Version, p.Err = firstOutputLine(ctx, p.Path, flag)
		}
	}
}

// probeHandlers returns the handlers with their versions. It does not run shims, which have no common
// version flag.
func probeHandlers(ctx context.Context, handlers []Program) (probed []Program) {
	for _, p := range handlers {
		p.Err = executable(p.Path)
		if p.Err == nil && !strings.HasPrefix(filepath.Base(p.Path), "containerd-shim-") {
			p.Version, p.Err = firstOutputLine(ctx, p.Path, "--version")
		}
		probed = append(probed, p)
	}
	return probed
}

// busyBoxApplets returns those of some programs in PATH that are symlinks or hard links to BusyBox.
func busyBoxApplets(names ...string) (applets []string) {
	stat := func(name string) fs.FileInfo {
		path, _ := exec.LookPath(name)
		info, _ := os.Stat(path) // nil if the program is missing
		return info
	}
	busyBox := stat("busybox")
	for _, name := range names {
		if os.SameFile(stat(name), busyBox) {
			applets = append(applets, name)
		}
	}
	return applets
}

func executable(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
		return &fs.PathError{Op: "run", Path: path, Err: fs.ErrPermission}
	}
	return nil
}

// firstOutputLine runs a binary and returns the first line of its output.
func firstOutputLine(ctx context.Context, path string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, args...).CombinedOutput()
	line, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	return strings.TrimRight(line, ":"), err
}

func findIptables() Program {
	p := Program{Name: "iptables"}
	p.Path, p.Err = exec.LookPath("iptables")
	if p.Err != nil {
		for _, path := range []string{"/usr/sbin/iptables", "/sbin/iptables"} {
			if executable(path) == nil {
				p.Path = path
				p.Err = nil
				break
			}
		}
	}
	return p
}

// probeIptables runs the iptables binary p, and returns p with its version or its error. As root, it also
// reads the policy of the FORWARD chain.
func probeIptables(ctx context.Context, p Program) (_ Program, policy string) {
	if p.Err != nil {
		return p, ""
	}
	p.Version, p.Err = firstOutputLine(ctx, p.Path, "--version")
	if p.Err != nil || os.Geteuid() != 0 {
		return p, ""
	}
	line, err := firstOutputLine(ctx, p.Path, "-w", "5", "-S", "FORWARD")
	if err != nil && xtables.IsIncompatible(errors.New(line)) {
		return p, "" // the chain has a native nftables rule, which does not stop the node
	}
	if err != nil {
		p.Err = errors.Join(err, errors.New(line))
		return p, ""
	}
	return p, strings.TrimPrefix(line, "-P FORWARD ")
}

// queryRuntime requests a container runtime's version.
func queryRuntime(ctx context.Context, endpoint string) (e Endpoint) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return Endpoint{Err: err}
	}
	v, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{})
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("no response within %v", probeTimeout)
	}
	if err = errors.Join(err, conn.Close()); err != nil {
		return Endpoint{Err: err}
	}
	return Endpoint{Name: v.RuntimeName, Version: v.RuntimeVersion, API: v.RuntimeApiVersion}
}

// filesystems maps statfs(2) magic numbers to names.
var filesystems = map[uint32]string{
	unix.EXT4_SUPER_MAGIC: "ext4", unix.XFS_SUPER_MAGIC: "xfs", unix.BTRFS_SUPER_MAGIC: "btrfs", 0x2fc12fc1: "zfs",
	unix.F2FS_SUPER_MAGIC: "f2fs", unix.TMPFS_MAGIC: "tmpfs", unix.RAMFS_MAGIC: "ramfs", unix.OVERLAYFS_SUPER_MAGIC: "overlay",
	unix.NFS_SUPER_MAGIC: "nfs", unix.SMB2_SUPER_MAGIC: "cifs", unix.CIFS_SUPER_MAGIC: "cifs", unix.FUSE_SUPER_MAGIC: "fuse",
	unix.MSDOS_SUPER_MAGIC: "vfat", unix.SQUASHFS_MAGIC: "squashfs", unix.ECRYPTFS_SUPER_MAGIC: "ecryptfs",
}

// disk describes the filesystem of a directory that may not exist yet.
func disk(path string) Disk {
	var st unix.Statfs_t
	for {
		err := unix.Statfs(path, &st)
		if err == nil {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || path == "/" || path == "." {
			return Disk{Path: path, Err: err}
		}
		path = filepath.Dir(path)
	}
	d := Disk{
		Path:      path,
		Type:      filesystems[uint32(st.Type)],
		Free:      int64(st.Bavail * uint64(st.Bsize)),
		FreeFiles: int64(st.Ffree),
		ReadOnly:  st.Flags&unix.ST_RDONLY != 0,
		NoExec:    st.Flags&unix.ST_NOEXEC != 0,
		NoSUID:    st.Flags&unix.ST_NOSUID != 0,
		NoDev:     st.Flags&unix.ST_NODEV != 0,
	}
	if st.Files == 0 {
		d.FreeFiles = -1 // btrfs allocates inodes on demand
	}
	d.Persistent = d.Type != "tmpfs" && d.Type != "ramfs"
	return d
}
