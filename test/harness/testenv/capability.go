package testenv

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Capabilities returns the names of the features that a kind of host may lack.
// test/runner/host-gaps.txt lists which hosts lack them, and where the tests that need them run
// instead.
func Capabilities() []string { return slices.Sorted(maps.Keys(capabilities())) }

func capabilities() map[string]func() error {
	return map[string]func() error{
		"apparmor": func() error { return contains("/sys/module/apparmor/parameters/enabled", "Y") },
		"cgroup2":  cgroup2,
		"devicemapper": func() error {
			_, err := os.Stat("/dev/mapper/control")
			return err
		},
		"nfs":          func() error { return contains("/proc/filesystems", "\tnfs4\n") },
		"projectquota": func() error { _, err := quotaDirs(); return err },
		"sysresource":  sysResource,
		"systemd": func() error {
			_, err := os.Stat("/run/systemd/system")
			return err
		},
	}
}

func contains(path, text string) error {
	data, err := os.ReadFile(path)
	if err == nil && !bytes.Contains(data, []byte(text)) {
		err = fmt.Errorf("%s does not contain %q", path, strings.TrimSpace(text))
	}
	return err
}

func canOpen(device string) error {
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// canMount requires the kernel to have a filesystem, and loads its module.
func canMount(fsType string) error {
	fd, err := unix.Fsopen(fsType, unix.FSOPEN_CLOEXEC)
	if errors.Is(err, unix.ENODEV) {
		return errors.New("the kernel has no " + fsType)
	}
	if err != nil {
		return nil // a test that mounts has asked for root
	}
	return unix.Close(fd)
}

// kernelAccepts requires a firewall command to succeed in a new network namespace.
func kernelAccepts(program string, args ...string) error {
	if _, err := exec.LookPath(program); err != nil || has("root") != nil {
		return err // a test that changes the firewall has asked for root
	}
	cmd := exec.Command(program, args...) //nolint:noctx // Has runs outside of tests too
	cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	if out, err := cmd.CombinedOutput(); err != nil {
		firstLine, _, _ := strings.Cut(string(out), "\n")
		return fmt.Errorf("the kernel does not support it: %w: %s", err, firstLine)
	}
	return nil
}

// tempDirIsNot requires the directory for temporary files to be on another type of filesystem than magic.
func tempDirIsNot(magic uint32, description string) error {
	var stat unix.Statfs_t
	if err := unix.Statfs(os.TempDir(), &stat); err != nil {
		return err
	}
	if uint32(stat.Type) == magic {
		return fmt.Errorf("%s is %s; set TMPDIR to a directory on a disk", os.TempDir(), description)
	}
	return nil
}

// cgroup2 requires the unified hierarchy: on a hybrid host the v2 tree has no controllers.
func cgroup2() error {
	var stat unix.Statfs_t
	if err := unix.Statfs("/sys/fs/cgroup", &stat); err != nil {
		return err
	}
	if stat.Type != unix.CGROUP2_SUPER_MAGIC {
		return errors.New("/sys/fs/cgroup is not a cgroup v2 mount")
	}
	return nil
}

// sysResource requires CAP_SYS_RESOURCE, which root has unless it is in a container.
func sysResource() error { return effective(unix.CAP_SYS_RESOURCE, "CAP_SYS_RESOURCE") }

// effective requires one of the first 32 Linux capabilities.
func effective(capability uint, name string) error {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if err := unix.Capget(&header, &data[0]); err != nil {
		return err
	}
	if data[0].Effective&(1<<capability) == 0 {
		return errors.New("this process lacks " + name)
	}
	return nil
}

// QuotaDirs returns the directories in the colon-separated HOLDFAST_QUOTA_DIRS: one for each
// filesystem type (ext4, xfs), with project quotas enabled. It calls Need for "projectquota".
func QuotaDirs(t testing.TB) []string {
	t.Helper()
	Need(t, "projectquota")
	dirs, err := quotaDirs()
	if err != nil {
		t.Fatal(err)
	}
	return dirs
}

func quotaDirs() ([]string, error) {
	dirs := filepath.SplitList(os.Getenv("HOLDFAST_QUOTA_DIRS"))
	if len(dirs) == 0 {
		return nil, errors.New("HOLDFAST_QUOTA_DIRS lists no directory with project quotas")
	}
	return dirs, nil
}
