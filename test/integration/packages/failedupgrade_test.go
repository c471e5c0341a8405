//go:build full

package packages

import (
	"archive/zip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// repack writes the deb $1 to $2 with another version, and with the script $4 in place of the file $3.
const repack = `dpkg-deb --raw-extract "$1" "$2.d"
printf '#!/bin/sh\n%s\n' "$4" >"$2.d/$3"
sed -i 's/^Version: .*/Version: 2.0.0/' "$2.d/DEBIAN/control"
dpkg-deb -Znone --build "$2.d" "$2"
rm -r "$2.d"`

const (
	mainPID   = "systemctl show --value -p MainPID holdfast"
	container = "pgrep -f '^/demo serve'"
)

// TestFailedPackageUpgrade installs debs whose programs do not work, and then one that does.
func TestFailedPackageUpgrade(t *testing.T) {
	testenv.Need(t, "dpkg")
	h := newHost(t)
	good := release.Package(t, "1.0.0", "deb")
	const (
		install   = `dpkg --force-depends --install "$1"`
		checksums = "cksum /usr/bin/holdfast /usr/libexec/holdfast/containerd"
	)
	h.sh(install+"; cp /usr/share/holdfast/examples/hello.yaml /var/lib/holdfast/manifests", good)
	h.eventually(container)
	wantContainer := h.sh(container)
	wantFiles := h.sh(checksums)

	for _, c := range []struct {
		name, file, script, cause string
		restarts                  bool
	}{
		{"a runtime that does not run", "usr/libexec/holdfast/containerd", "exit 132", "containerd does not run", false},
		{"an agent that cannot start", "usr/bin/holdfast", `[ "$1" = try-upgrade ]`, "did not reach a ready node", true},
	} {
		bad := filepath.Join(t.TempDir(), "bad.deb")
		h.sh(repack, good, bad, c.file, c.script)
		agent := h.sh(mainPID)
		if out := h.sh(install, bad); !strings.Contains(out, c.cause) {
			t.Errorf("%s: the installation does not report %q:\n%s", c.name, c.cause, out)
		}
		h.sh(`holdfast status | grep -F "$1"`, c.cause)
		if restarted := h.sh(mainPID) != agent; restarted != c.restarts {
			t.Errorf("%s: the agent was restarted: %t", c.name, restarted)
		}
		if got := h.sh(checksums); got != wantFiles {
			t.Errorf("%s: got files\n%s\nwant\n%s", c.name, got, wantFiles)
		}
	}

	h.sh(install, good)
	h.eventually("holdfast status")
	if got := h.sh(container); got != wantContainer {
		t.Errorf("the container is process %s, want %s", got, wantContainer)
	}
	h.sh("dpkg --remove holdfast; test ! -e /var/lib/holdfast-upgrade")
}

// withBrokenContainerd returns a copy of a single-file release whose containerd does not run.
func withBrokenContainerd(t *testing.T, file string) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	from, err := zip.OpenReader(file)
	must(err)
	defer func() { must(from.Close()) }()
	program := read(t, release.Checkout(t), "bin/holdfast")
	path := filepath.Join(t.TempDir(), "broken.bin")
	out, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o755)
	must(err)
	_, err = out.Write(program)
	must(err)

	to := zip.NewWriter(out)
	to.SetOffset(int64(len(program)))
	must(to.SetComment(from.Comment))
	for _, f := range from.File {
		if f.Name != "containerd" {
			must(to.Copy(f))
			continue
		}
		header := &zip.FileHeader{Name: f.Name}
		header.SetMode(0o755)
		w, err := to.CreateHeader(header)
		must(err)
		_, err = io.WriteString(w, "#!/bin/sh\nexit 132\n")
		must(err)
	}
	must(to.Close())
	must(out.Close())
	return path
}
