//go:build full

package packages

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestTarball runs a pod from a directory that no build knew of.
func TestTarball(t *testing.T) {
	archive := release.Package(t, "1.0.0", "tar")
	h := newHost(t)
	dir := filepath.Join(h.Dir, "any where")
	h.sh(`mkdir "$1"; tar -xf "$2" -C "$1" --strip-components=1`, dir, archive)

	welcome := h.sh(`"$1/bin/holdfast" up --detach`, dir)
	_, hints, _ := strings.Cut(welcome, "Try:\n")
	if !strings.Contains(hints, "hello.yaml") || !strings.Contains(hints, "status") {
		t.Fatalf("no hints in:\n%s", welcome)
	}
	h.sh(strings.ReplaceAll(hints, " status", " version")) // the status of a starting pod may be a problem
	h.eventually(`"$1/bin/holdfast" kubectl logs deployment/hello | grep 'serving on'`, dir)

	for _, name := range []string{
		"bin/holdfast-kubelet", "lib/systemd/system/holdfast.service", "share/man/man1/holdfast-up.1.gz",
		"share/bash-completion/completions/holdfast", "share/zsh/site-functions/_holdfast",
		"share/fish/vendor_completions.d/holdfast.fish", "share/doc/holdfast/LICENSE",
	} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s is missing or empty: %v", name, err)
		}
	}
	h.sh(`grep -A4 '^======== github.com/containerd/containerd/v2 ' "$1/share/doc/holdfast/NOTICES" | grep 'Apache License'`, dir)
	checkSBOM(t, dir)
}

func checkSBOM(t *testing.T, dir string) {
	var doc struct {
		Components []struct {
			Name   string
			Hashes []struct{ Content string }
		}
		Dependencies []struct {
			Ref       string
			DependsOn []string
		}
	}
	if err := json.Unmarshal(read(t, dir, "share/doc/holdfast/sbom.cdx.json"), &doc); err != nil {
		t.Fatal(err)
	}
	for _, c := range doc.Components {
		if len(c.Hashes) > 0 && c.Hashes[0].Content != fmt.Sprintf("%x", sha256.Sum256(read(t, dir, c.Name))) {
			t.Errorf("the bill of materials has a wrong checksum for %s", c.Name)
		}
	}
	var links []string
	for _, d := range doc.Dependencies {
		for _, on := range d.DependsOn {
			name, _, _ := strings.Cut(on, "@")
			links = append(links, d.Ref+" "+name)
		}
	}
	for _, want := range []string{
		"holdfast bin/holdfast", "bin/holdfast pkg:golang/k8s.io/kubernetes", "bin/holdfast pkg:golang/stdlib",
		"libexec/holdfast/containerd pkg:golang/github.com/containerd/containerd/v2",
		"libexec/holdfast/runc pkg:generic/libseccomp", "libexec/holdfast/runc pkg:generic/glibc", "libexec/holdfast/pause pkg:generic/glibc",
	} {
		if !slices.Contains(links, want) {
			t.Errorf("the bill of materials lacks the dependency %q", want)
		}
	}
}

func read(t *testing.T, dir, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// TestInstallPrefix starts a node from the unit that "make install" writes for another prefix.
func TestInstallPrefix(t *testing.T) {
	testenv.Need(t, "runtime", "make")
	h := newHost(t)
	h.sh(`make -C ../../.. install BUILT=1 PREFIX=/usr/local UNITDIR=/etc/units
		systemctl daemon-reload
		systemctl enable --now holdfast
		pgrep -f '^/usr/local/libexec/holdfast/containerd '`)
	// An upgrade replaces binaries that are running.
	h.sh(`make -C ../../.. install BUILT=1 PREFIX=/usr/local UNITDIR=/etc/units; systemctl restart holdfast`)
}

func TestMakeUp(t *testing.T) {
	testenv.Need(t, "runtime", "make")
	if plan := run(t, nil, "make", "--dry-run", "up"); strings.Contains(plan, "cmd/holdfast-") {
		t.Errorf("a standalone node needs only cmd/holdfast, but the plan is:\n%s", plan)
	}
	h := newHost(t)
	out := h.sh("make -C ../../.. -o deps -o bin/holdfast -o runtime up")
	if !strings.Contains(out, "\n  holdfast status\n") {
		t.Errorf("no hint to run holdfast status in:\n%s", out)
	}
	h.sh("cd /; holdfast kubectl get nodes")
}

func TestPackagesAreReproducible(t *testing.T) {
	for _, format := range []string{"deb", "rpm"} {
		run(t, nil, "cmp", release.Package(t, "1.0.0", format), release.Package(t, "1.0.0", format))
	}
}

func TestCharts(t *testing.T) {
	testenv.Need(t, "helm")
	out := t.TempDir()
	run(t, []string{"VERSION=v1.2.3-4-gabcdef0", "SOURCE_DATE_EPOCH=1700000000"}, "hack/charts", "registry.example/infra", "v1.2.3-4-gabcdef0", out)
	for _, c := range []struct{ chart, image, values string }{
		{"local-static-provisioner", "local-volume-provisioner", "classes[0].name=nvme,classes[0].hostDir=/mnt/disks"},
		{"local-volume-node-cleanup", "local-volume-node-cleanup", "storageClassNames={nvme}"},
		{"metrics-server", "metrics-server", "replicas=1"},
	} {
		got := run(t, nil, "helm", "template", filepath.Join(out, c.chart+"-1.2.3+4.gabcdef0.tgz"), "--set", c.values)
		if want := "registry.example/infra/" + c.image + ":v1.2.3-4-gabcdef0"; !strings.Contains(got, want) {
			t.Errorf("%s: no image %s in:\n%s", c.chart, want, got)
		}
		for line := range strings.Lines(got) {
			if strings.Contains(line, "helm.sh/chart:") && strings.Contains(line, "+") {
				t.Errorf("%s: invalid label: %s", c.chart, line)
			}
		}
	}
}
