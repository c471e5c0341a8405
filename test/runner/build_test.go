package runner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestGoFlags(t *testing.T) {
	const script = "../../hack/goflags"
	testkit.DependOn(t, script)
	text, err := os.ReadFile(script)
	testkit.Must(t, err)

	for _, test := range []struct {
		mib, cpus int
		want      string
	}{
		{430, 1, ""},
		{950, 2, "-p=1"},
		{3800, 4, ""},
		{3800, 2, "'-toolexec=env GOGC=off GOMEMLIMIT=950MiB GOMAXPROCS=1'"},
		{24000, 2, "'-toolexec=env GOGC=off GOMEMLIMIT=2500MiB GOMAXPROCS=1'"},
		{32000, 16, "'-toolexec=env GOGC=off GOMEMLIMIT=1000MiB'"},
	} {
		t.Run(fmt.Sprintf("%d MiB, %d CPUs", test.mib, test.cpus), func(t *testing.T) {
			dir := t.TempDir()
			for name, content := range map[string]string{
				"goflags": string(text),
				"memory":  fmt.Sprintln("#!/bin/sh\necho", test.mib),
				"nproc":   fmt.Sprintln("#!/bin/sh\necho", test.cpus),
				"git":     "#!/bin/sh\n",
			} {
				testkit.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700))
			}
			cmd := exec.CommandContext(t.Context(), "sh", filepath.Join(dir, "goflags"))
			cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
			out, err := cmd.Output()
			testkit.Must(t, err)

			// The first flags are part of the cache's key, so they are the same on every host.
			want := strings.TrimSpace("-trimpath -gcflags=all=-dwarf=false " + test.want)
			if got := strings.TrimSpace(string(out)); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestNeedsOnlyPods(t *testing.T) {
	const script = "../../hack/needs-only-pods"
	testkit.DependOn(t, script)
	for name, test := range map[string]struct {
		file, content string
		want          bool
	}{
		"new node":      {"unrelated", "", true},
		"plain pod":     {"root/manifests/a.yaml", "kind: Pod", true},
		"chart":         {"root/manifests/shop/a.yaml", "kind: HelmChart", false},
		"kustomization": {"root/manifests/shop/kustomization.yaml", "resources: [/srv/base]", false},
		"settings":      {"config.yaml", "backups: {}", false},
		"existing node": {"root/instance.json", "{}", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			testkit.WriteFile(t, filepath.Join(dir, test.file), test.content)
			err := exec.CommandContext(t.Context(), script, dir+"/root", dir+"/config.yaml").Run()
			if got := err == nil; got != test.want {
				t.Errorf("got %v (%v), want %v", got, err, test.want)
			}
		})
	}
}
