// Package apparmor detects and replaces an outdated default profile of containerd.
//
// With kernel.apparmor_restrict_unprivileged_unconfined, which Ubuntu sets, the kernel stacks the
// label of a container's process: PROFILE becomes PROFILE//&unconfined. The default profile of
// containerd before 2.4.3 has no rule for that label, so a container's processes cannot signal each
// other. containerd loads its profile only if none of that name is loaded, so the old one outlives
// an upgrade.
//
// A replacement applies to running processes and restarts none. In Linux 6.12, a process with a
// stacked label follows only the first replacement after its start. Every containerd on a host uses
// the same name, so the profile is replaced only if nothing else uses or defines it.
package apparmor

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// Profile is the name of the profile that containerd gives to a container by default.
const Profile = "cri-containerd.apparmor.d"

// Dir is AppArmor's directory in securityfs.
const Dir = "/sys/kernel/security/apparmor"

const (
	parser          = "/sbin/apparmor_parser"
	stackingSetting = "/proc/sys/kernel/apparmor_restrict_unprivileged_unconfined"
)

// Usable reports whether containerd's conditions for AppArmor are met, apart from the condition
// that the kernel has it enabled.
func Usable() bool {
	_, errDir := os.Stat(Dir)
	_, errParser := os.Stat(parser)
	return errDir == nil && errParser == nil && os.Getenv("container") == ""
}

// Outdated reports whether the loaded Profile keeps a container's processes from signalling each
// other on this host. It returns false if the profile is not loaded or cannot be queried.
func Outdated() bool {
	setting, _ := os.ReadFile(stackingSetting) // A kernel without the setting stacks no label.
	return outdated(string(setting), maySignal)
}

func outdated(setting string, maySignal func(peer string) bool) bool {
	if strings.TrimSpace(setting) != "1" {
		return false
	}
	// Every version of the profile allows this, so a denial means that the query does not work.
	if !maySignal(Profile) {
		return false
	}
	// The kernel accepts a rule for the whole stack, or a rule for each of its labels.
	return !maySignal(Profile+"//&unconfined") && !maySignal("unconfined")
}

// maySignal queries the kernel, as aa_query_label(2) does, whether Profile may send SIGTERM to a
// process with the label peer. It returns false if the query fails.
func maySignal(peer string) bool {
	const (
		signalClass = "\x0a"
		sigterm     = "\x0f"
		maySend     = 1 << 1
	)
	f, err := os.OpenFile(path.Join(Dir, ".access"), os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer f.Close()

	if _, err := f.WriteString("label\x00" + Profile + "\x00" + signalClass + sigterm + peer); err != nil {
		return false
	}
	response, err := io.ReadAll(f)
	if err != nil {
		return false
	}
	var allow, deny uint32
	if _, err := fmt.Sscanf(string(response), "allow 0x%x\ndeny 0x%x", &allow, &deny); err != nil {
		return false
	}
	return allow&^deny&maySend != 0
}

// Replace loads the default profile of the bundled containerd, whose client is ctr, in place of the
// loaded one. It changes nothing and returns an error if a process outside cgroupParent uses the
// profile, or if the host has a file that defines it.
func Replace(ctx context.Context, ctr, cgroupParent string) error {
	if err := checkUnshared(os.DirFS("/"), cgroupParent); err != nil {
		return err
	}
	text, err := child.Output(exec.CommandContext(ctx, ctr, "apparmor-profile", Profile))
	if err != nil {
		return fmt.Errorf("generate the profile: %w", err)
	}

	load := exec.CommandContext(ctx, parser, "--replace", "--skip-cache")
	load.Stdin = bytes.NewReader(text)
	if out, err := child.CombinedOutput(load); err != nil {
		return fmt.Errorf("%s: %w: %s", parser, err, bytes.TrimSpace(out))
	}
	return nil
}

// definition matches the line that begins Profile in a policy file.
var definition = regexp.MustCompile(`(?m)^\s*profile\s+"?` + regexp.QuoteMeta(Profile) + `["\s{]`)

// checkUnshared returns an error that names another user or owner of Profile on the host whose root
// directory is root.
func checkUnshared(root fs.FS, cgroupParent string) error {
	files, _ := fs.Glob(root, "etc/apparmor.d/*") // The pattern is valid.
	for _, name := range files {
		text, _ := fs.ReadFile(root, name) // A subdirectory holds no profiles.
		if definition.Match(text) {
			return fmt.Errorf("/%s defines it", name)
		}
	}

	processes, _ := fs.Glob(root, "proc/[0-9]*")
	for _, dir := range processes {
		if !strings.Contains(label(root, dir), Profile) {
			continue
		}
		cgroups, err := fs.ReadFile(root, path.Join(dir, "cgroup"))
		if err != nil {
			continue // The process has exited.
		}
		if !strings.Contains(string(cgroups), cgroupParent+"/") {
			return fmt.Errorf("process %s uses it, and is not in a pod of this node", path.Base(dir))
		}
	}
	return nil
}

// label returns the AppArmor label of the process with a directory in /proc, or "" if it has exited.
func label(root fs.FS, dir string) string {
	text, err := fs.ReadFile(root, path.Join(dir, "attr/apparmor/current"))
	if err != nil {
		text, _ = fs.ReadFile(root, path.Join(dir, "attr/current")) // before Linux 5.8
	}
	return string(text)
}
