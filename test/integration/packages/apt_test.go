//go:build full

package packages

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// privateApt confines apt to the directory $1, whose repository is empty at first.
const privateApt = `mkdir -p "$1/repository" "$1/etc/apt.conf.d" "$1/etc/preferences.d" "$1/state/lists/partial" "$1/cache/archives/partial"
cd "$1"
echo "deb [trusted=yes] file:$1/repository ./" >etc/sources.list
cat >apt.conf <<END
Dir { Etc "$1/etc"; State "$1/state"; State::Status "/var/lib/dpkg/status"; Cache "$1/cache"; Log "$1"; };
APT::Sandbox::User "root";
END`

// publish adds a package without files, named $2, to the repository: the host has the real files.
const publish = `cd "$1"
mkdir -p "$2/DEBIAN"; chmod 755 "$2/DEBIAN"
printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: test\nDescription: placeholder\n' "$2" >"$2/DEBIAN/control"
dpkg-deb --build "$2" "repository/$2.deb"
cd repository
{ cat "../$2/DEBIAN/control"; printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$2.deb" "$(stat -c %s "$2.deb")" "$(sha256sum "$2.deb")"; } >>Packages`

// TestApt installs the deb as the documentation does, on a host that lacks its dependencies. It is the only test
// whose deb is compressed like that of a release.
func TestApt(t *testing.T) {
	testenv.Need(t, "apt-get", "dpkg", "ar", "xz")
	deb, dir := release.CompressedPackage(t, "1.0.0", "deb"), t.TempDir()
	h := newHost(t)
	h.sh(`ar t "$1" | grep -x data.tar.xz`, deb)
	const (
		apt       = `APT_CONFIG="$1/apt.conf" LC_ALL=C apt-get --yes `
		install   = `cd "${2%/*}"; ` + apt + `install "./${2##*/}"`
		installed = `dpkg-query --show --showformat '${Package}:${db:Status-Status} '`
	)
	h.sh(privateApt, dir)
	if out, err := h.try(install, []string{dir, deb}); err == nil || !strings.Contains(out, "Depends: iptables") {
		t.Fatalf("without iptables in the repository: %v\n%s", err, out)
	}
	h.sh(publish, dir, "iptables")
	h.sh(publish, dir, "mount")
	h.sh(publish, dir, "ca-certificates")
	h.sh(apt+"update; "+install, dir, deb)
	if got, want := h.sh(installed), "ca-certificates:installed holdfast:installed iptables:installed mount:installed"; got != want {
		t.Errorf("got packages %q, want %q", got, want)
	}
	h.sh("cp /usr/share/holdfast/examples/hello.yaml /var/lib/holdfast/manifests")
	h.eventually("holdfast kubectl logs deployment/hello | grep 'serving on'")

	h.sh(apt+"purge --autoremove holdfast; test -e /var/lib/holdfast/manifests/hello.yaml", dir)
	if left := h.sh(installed + `|| true; pgrep -af '^/demo |^/usr/(bin|libexec)/holdfast' || true; find /etc/default /etc/systemd/system /usr/libexec -name 'holdfast*'`); strings.Contains(left, "holdfast") || strings.Contains(left, "demo") {
		t.Errorf("left after the purge:\n%s", left)
	}
}
