// Command packages prints the packages that a test layer runs, one per line.
//
// Build tags select the tests of a tier; this command only divides the packages
// among the layers, by what they import.
//
// The race detector needs a second build of all that a test links. With -changed, a package that links the clientset
// gets the detector only if it is among the most changed ones, and always runs without it.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

const (
	module   = "github.com/holdfast-dev/holdfast/"
	testenv  = module + "test/harness/testenv"
	e2e      = module + "test/e2e"
	lifetime = module + "test/lifetime"
	guest    = module + "test/guest"
	// Compiling the API server and upstream's registries a second time, for the race
	// detector, would double the time and the disk space that a first run takes. "make race" does it.
	registries = "k8s.io/kubernetes/pkg/registry/core/pod"
	clientset  = "k8s.io/client-go/kubernetes"
	// In Go 1.26 all timers of a bubble share one context of the race detector, which crashes when
	// two threads fire timers at once (go.dev/issue/78156). Such packages run with -cpu 1.
	synctest = "testing/synctest"
)

// maxChanged limits the time of a run after a wide change. On two cores, the detector takes about half a minute for
// each package that links the clientset.
const maxChanged = 12

// A layer is one invocation of go test by test/runner/run.
type layer struct {
	tags    string
	selects func(pkg) bool
}

var layers = map[string]layer{
	"race":        {"", func(p pkg) bool { return p.getsDetector() && !p.links(synctest) }},
	"synctest":    {"", func(p pkg) bool { return p.getsDetector() && p.links(synctest) }},
	"norace":      {"", func(p pkg) bool { return p.links(registries) || p.isSelective }},
	"integration": {"full", func(p pkg) bool { return p.links(testenv) && p.path != e2e && p.path != lifetime && !p.inGuest() }},
	"e2e":         {"full", func(p pkg) bool { return p.path == e2e }},
	"lifetime":    {"full", func(p pkg) bool { return p.path == lifetime }},
	"guest":       {"guest,soak", pkg.inGuest}, // guest-arm64 and guest-small run the tests tagged soak
}

// A pkg is a package that has tests.
type pkg struct {
	path string
	deps []string // of its test binary
	// isSelective is set if the package gets the race detector only when it has changed.
	isSelective bool
	hasChanged  bool
}

func (p pkg) links(path string) bool { return slices.Contains(p.deps, path) }
func (p pkg) inGuest() bool          { return strings.HasPrefix(p.path+"/", guest+"/") }
func (p pkg) getsDetector() bool     { return !p.links(registries) && (!p.isSelective || p.hasChanged) }

func main() {
	changed := flag.String("changed", "", "a file that lists the changed files, one on each line")
	flag.Parse()
	l, ok := layers[flag.Arg(0)]
	if !ok {
		fmt.Fprintln(os.Stderr, "usage: packages [-changed FILE] race|synctest|norace|integration|e2e|lifetime|guest")
		os.Exit(2)
	}
	if err := run(context.Background(), l, *changed); err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, l layer, changedList string) error {
	all, err := list(ctx, l.tags)
	if err != nil {
		return err
	}
	if changedList != "" {
		files, err := os.ReadFile(changedList)
		if err != nil {
			return err
		}
		markChanges(all, strings.Split(string(files), "\n"))
	}
	fmt.Println(strings.Join(l.paths(all), "\n"))
	return nil
}

// markChanges limits the race detector to the packages with the most changed files, among those that link the
// clientset. files are relative to the module's directory. A file in testdata belongs to the package above it.
func markChanges(all []pkg, files []string) {
	changed := map[string]int{}
	for _, file := range files {
		dir, _, isData := strings.Cut(file, "/testdata/")
		if !isData {
			dir = path.Dir(file)
		}
		changed[module+dir]++
	}

	var candidates []*pkg
	for i, p := range all {
		all[i].isSelective = p.links(clientset)
		if all[i].isSelective && !p.links(registries) && changed[p.path] > 0 {
			candidates = append(candidates, &all[i])
		}
	}
	slices.SortStableFunc(candidates, func(a, b *pkg) int { return changed[b.path] - changed[a.path] })
	for _, p := range candidates[:min(len(candidates), maxChanged)] {
		p.hasChanged = true
	}
}

// paths returns those of the packages that the layer runs.
func (l layer) paths(all []pkg) (paths []string) {
	for _, p := range all {
		if l.selects(p) {
			paths = append(paths, p.path)
		}
	}
	return paths
}

// list returns the packages that have tests with the given build tags.
func list(ctx context.Context, tags string) ([]pkg, error) {
	// A dependency that is recompiled for a test is followed by the word "[BINARY]", which matches no path.
	const format = `{{if eq .Name "main"}}{{.ImportPath}} {{join .Deps " "}}{{end}}`
	cmd := exec.CommandContext(ctx, "go", "list", "-test", "-tags", tags, "-f", format, module+"...")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}

	var all []pkg
	for line := range strings.Lines(string(out)) {
		binary, deps, _ := strings.Cut(line, " ")
		if path, isTest := strings.CutSuffix(binary, ".test"); isTest {
			all = append(all, pkg{path: path, deps: strings.Fields(deps)})
		}
	}
	return all, nil
}
