package guest_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/runner/hostgaps"
)

// A part is a package whose tests also run in the machine, limited to those that run matches.
type part struct {
	pkg, run string
}

// covers reports whether the part runs every test of a file.
func (p part) covers(file []byte) bool {
	run := regexp.MustCompile(p.run)
	for _, test := range testFunc.FindAllSubmatch(file, -1) {
		if !run.Match(test[1]) {
			return false
		}
	}
	return true
}

var testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(`)

// parts are the packages whose tests a host may defer to the guest, and those that behave
// differently under cgroup v2.
var parts = []part{
	{pkg: "test/harness/testenv"},
	{pkg: "internal/linux/projectquota"},
	{pkg: "internal/provisioner/dirpool", run: "TestProjectQuota"},
	{pkg: "internal/linux/cgroupfs"},
	{pkg: "internal/kubelet/resources/podcgroup"},
	{pkg: "internal/kubelet/analyzer/hoststats"},
	{pkg: "internal/kubelet/pods/podsync", run: "TestRealRuntime"},
	{pkg: "internal/kubelet"},
	{pkg: "internal/kubelet/volumes/volumeplugin", run: "TestNFS|TestParseNFS|TestHugePages|TestMeasure|TestWholeMount|TestQuota|TestGrowExt4"},
	{pkg: "internal/linux/podnet"},
	{pkg: "internal/runtimehost", run: "TestLife|TestTwoInstances|TestEverythingKilled|TestOrphanedShims|TestSharedShims|TestPause|TestInterruptedStarts|TestRemoveFindsNothing"},
	{pkg: "internal/kubelet/cri/critest", run: "TestBundledContainerd"},
}

var skipLine = regexp.MustCompile(`^\s*--- SKIP: `)

// skips returns the output of each skipped test in verbose output: its SKIP line and the lines
// before it, back to the test's start or another test's end.
func skips(output string) []string {
	var all []string
	var said strings.Builder
	for line := range strings.Lines(output) {
		if strings.HasPrefix(line, "=== ") {
			said.Reset()
		}
		said.WriteString(line)
		if skipLine.MatchString(line) {
			all = append(all, said.String())
		}
	}
	return all
}

func TestSkips(t *testing.T) {
	const output = `=== RUN   TestA
--- PASS: TestA (0.00s)
=== RUN   TestB
    b_test.go:3: needs root: user id is 7
--- SKIP: TestB (0.00s)
=== RUN   TestC
=== RUN   TestC/part
    c_test.go:9: not today
--- PASS: TestC (0.00s)
    --- SKIP: TestC/part (0.00s)
PASS
`
	got := skips(output)
	if len(got) != 2 || !strings.Contains(got[0], "needs root") || !strings.Contains(got[1], "not today") {
		t.Errorf("skips: %q", got)
	}
}

// TestNothingFallsThrough checks that tests a host defers to the guest do run there: every package
// with a test that needs such a capability is in parts.
func TestNothingFallsThrough(t *testing.T) {
	table, err := hostgaps.Read(filepath.Join("..", "runner", "host-gaps.txt"))
	if err != nil {
		t.Fatal(err)
	}
	testkit.DependOn(t, "../../internal", "../../cmd")
	list := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Dir}}", "../../internal/...", "../../cmd/...")
	list.Stderr = t.Output()
	dirs, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	top, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	need := regexp.MustCompile(`testenv\.(Need\(.*\)|QuotaDirs)`)
	for dir := range strings.FieldsSeq(string(dirs)) {
		files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		pkg, err := filepath.Rel(top, dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if slices.ContainsFunc(parts, func(p part) bool { return p.pkg == pkg && p.covers(data) }) {
				continue
			}
			for _, call := range need.FindAllString(string(data), -1) {
				for _, gap := range table {
					if gap.Instead == hostgaps.Guest && (strings.Contains(call, `"`+gap.Capability+`"`) || gap.Capability == "projectquota" && strings.HasSuffix(call, "QuotaDirs")) {
						t.Errorf("%s needs %s, which host %s leaves to the guest: add %s to parts", file, gap.Capability, gap.Host, pkg)
					}
				}
			}
		}
	}
}
