package packages

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestDepsWithoutApt runs hack/deps on a simulated host that has only the packages for a build, and no apt-get.
func TestDepsWithoutApt(t *testing.T) {
	for name, test := range map[string]struct {
		tier     string
		missing  string // a file of the host
		noStatic bool   // the compiler cannot link statically
		want     string
		fails    bool
	}{
		"a build":                 {},
		"the smoke set":           {tier: "smoke", want: "postgresql"},
		"upstream's suites":       {tier: "conformance", want: "install these packages", fails: true},
		"no git":                  {tier: "smoke", missing: "usr/bin/git", want: "try again: git\n", fails: true},
		"no static libraries":     {tier: "smoke", noStatic: true, want: "glibc-static", fails: true},
		"unit tests link nothing": {tier: "unit", noStatic: true},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			write := func(path, content string) {
				testkit.WriteFile(t, filepath.Join(root, path), content)
				testkit.Must(t, os.Chmod(filepath.Join(root, path), 0o755))
			}
			for _, script := range []string{"hack/deps", "hack/check-static"} {
				text, err := os.ReadFile("../../../" + script)
				testkit.Must(t, err)
				write(script, strings.ReplaceAll(string(text), "]=/", "]="+root+"/"))
			}
			write("go.mod", "go 1.26\n")

			files := []string{
				"usr/bin/go", "usr/bin/cc", "usr/bin/gcc", "usr/bin/pkg-config", "usr/bin/git", "usr/bin/xz", "usr/sbin/iptables",
				"usr/include/stdio.h", "usr/include/seccomp.h",
			}
			for _, file := range files {
				if file != test.missing {
					write(file, "#!/bin/sh\n")
				}
			}
			if test.noStatic {
				write("usr/bin/cc", "#!/bin/sh\ntest \"$1\" != -static\n")
			}
			for _, tool := range []string{"bash", "dirname", "sed", "mktemp", "rm"} {
				path, err := exec.LookPath(tool)
				testkit.Must(t, err)
				testkit.Must(t, os.Symlink(path, filepath.Join(root, "usr/bin", tool)))
			}

			cmd := exec.CommandContext(t.Context(), filepath.Join(root, "hack/deps"), test.tier)
			cmd.Env = []string{"PATH=" + filepath.Join(root, "usr/bin"), "TMPDIR=" + root}
			out, err := cmd.CombinedOutput()
			if (err != nil) != test.fails {
				t.Errorf("got the error %v, want a failure: %t\n%s", err, test.fails, out)
			}
			if !strings.Contains(string(out), test.want) {
				t.Errorf("got %q, want %q in it", out, test.want)
			}
		})
	}
}

// GitHub stores attestations for a private repository only with an enterprise plan.
func TestPrivateReleaseIsNotAttested(t *testing.T) {
	type step struct{ Uses, If string }
	var workflow struct {
		Jobs map[string]struct{ Steps []step }
	}
	text, err := os.ReadFile("../../../.github/workflows/release.yml")
	testkit.Must(t, err)
	testkit.Must(t, yaml.Unmarshal(text, &workflow))

	steps := workflow.Jobs["publish"].Steps
	i := slices.IndexFunc(steps, func(s step) bool { return strings.HasPrefix(s.Uses, "actions/attest") })
	if i < 0 {
		t.Fatal("no step attests the release")
	}
	if got, want := steps[i].If, "${{ !github.event.repository.private }}"; got != want {
		t.Errorf("the step has the condition %q, want %q", got, want)
	}
}
