// Package release packages the built binaries for tests of installations and upgrades.
package release

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Package returns the path of a package of bin/ with a version such as 1.2.3. The format is deb, rpm,
// tar or bin. Every binary differs from that of another version, so an upgrade replaces them all.
func Package(t *testing.T, version, format string) string {
	t.Helper()
	return pack(t, stampedBinaries(t, version), runtime.GOARCH, version, format, "FAST=1")
}

// CompressedPackage is like Package, but compresses the files as a release does. For a deb, that takes minutes.
func CompressedPackage(t *testing.T, version, format string) string {
	t.Helper()
	return pack(t, stampedBinaries(t, version), runtime.GOARCH, version, format, "FAST=")
}

// stampedBinaries returns a copy of bin/ whose binaries end with the version.
func stampedBinaries(t *testing.T, version string) string {
	t.Helper()
	testenv.Need(t, "nfpm")
	runtimeDir := testenv.RuntimeDir(t)
	root := Checkout(t)
	bin := t.TempDir()
	stamp := func(from, to string) error {
		content, err := os.ReadFile(from)
		if err != nil {
			return err
		}
		if filepath.Ext(from) != "" { // not a binary
			return os.WriteFile(to, content, 0o644)
		}
		return os.WriteFile(to, append(content, version...), 0o755) // the loader ignores trailing bytes
	}
	err := fs.WalkDir(os.DirFS(runtimeDir), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.Mkdir(filepath.Join(bin, "runtime", name), 0o755)
		default:
			return stamp(filepath.Join(runtimeDir, name), filepath.Join(bin, "runtime", name))
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"holdfast", "holdfast-kubelet"} {
		if err := stamp(filepath.Join(root, "bin", name), filepath.Join(bin, name)); err != nil {
			t.Fatalf("%v (run \"make build\")", err)
		}
	}
	return bin
}

// ForeignPackage is like Package for the binaries of another architecture, in bin/linux-ARCH.
func ForeignPackage(t *testing.T, arch, version, format string) string {
	t.Helper()
	testenv.Need(t, "nfpm")
	bin := filepath.Join(Checkout(t), "bin", "linux-"+arch)
	if _, err := os.Stat(filepath.Join(bin, "runtime")); err != nil {
		t.Fatalf("%v (run \"make build-linux-%s\")", err, arch)
	}
	return pack(t, bin, arch, version, format, "FAST=1")
}

// pack runs hack/package. speed is its assignment of FAST.
func pack(t *testing.T, bin, arch, version, format, speed string) string {
	t.Helper()
	out := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "hack/package", bin, arch, out, format)
	cmd.Dir = Checkout(t)
	cmd.Env = append(os.Environ(), "VERSION=v"+version, "SOURCE_DATE_EPOCH=1700000000", speed, "HOLDFAST=bin/holdfast")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("hack/package: %v\n%s", err, output)
	}
	return filepath.Join(out, "holdfast_"+version+"_"+arch+"."+strings.Replace(format, "tar", "tar.gz", 1))
}

// Checkout returns the root directory of the module.
func Checkout(t *testing.T) string {
	t.Helper()
	mod, err := exec.CommandContext(t.Context(), "go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("go env: %v", err)
	}
	return filepath.Dir(strings.TrimSpace(string(mod)))
}
