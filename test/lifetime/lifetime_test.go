//go:build full

package lifetime

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	flagSeeds   = flag.String("seeds", "", "comma-separated seeds; default: two fixed ones, or in the soak tier random ones")
	flagSteps   = flag.Int("steps", 30, "steps for each seed")
	flagChanges = flag.Int("changes", 0, "make this many bad changes for each seed, instead of random steps")
	flagPlan    = flag.String("plan", "", "run these steps, as a failure prints them, instead of seeds")
	flagShorten = flag.Bool("shorten", false, "after a failure, look for a shorter plan that violates the same invariant")
	flagBin     = flag.String("bin", "../../bin", "directory of the holdfast under test")
	flagOnly    = flag.String("only", "", "report only this invariant, and go on after violations of others")
)

// The soak tier has plans of random steps, and plans that have only bad changes.
const (
	soakSeeds       = 20
	soakChangeSeeds = 8
	soakChanges     = 25 // in each
)

func TestLifetime(t *testing.T) {
	testenv.Need(t, "root", "loop", "runtime", systemdhost.Systemd, "nft", "mkfs.ext4", "pkill", "zstd")
	bin := findBinaries(t)
	down := &downtimes{}
	t.Cleanup(func() { t.Logf("downtime after bad edits:%v", down) })

	for name, p := range plans(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v, done := runPlan(t, bin, p, down)
			if v == nil {
				return
			}
			if *flagShorten {
				done = done.shorten(func(shorter plan) (fails bool) {
					t.Run("shorter", func(t *testing.T) {
						again, _ := runPlan(t, bin, shorter, &downtimes{})
						fails = again != nil && again.invariant == v.invariant
					})
					return fails
				})
			}
			t.Errorf("violated %q: %s\nreplay it: go test -tags full ./test/lifetime -v -timeout 0 -plan '%s'", v.invariant, v.detail, done)
		})
	}
}

func findBinaries(t *testing.T) binaries {
	resolve := func(path string) string {
		path, err := filepath.Abs(path)
		if err == nil {
			path, err = filepath.EvalSymlinks(path)
		}
		if err != nil {
			t.Fatalf(`%v: run "make build bin/tools/%s"`, err, lastRelease)
		}
		return path
	}
	bin := binaries{dirs: map[version]string{current: resolve(*flagBin)}, app: filepath.Join(t.TempDir(), "app")}
	// The replay of a plan needs the last release only if it installs that release.
	if *flagPlan == "" || strings.Contains(*flagPlan, string(lastRelease)) {
		bin.dirs[lastRelease] = resolve("../../bin/tools/" + string(lastRelease))
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags", "-s -w", "-o", bin.app, "./app")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return bin
}

// plans returns the plans that the flags select, by name.
func plans(t *testing.T) map[string]plan {
	if *flagPlan != "" {
		p, err := parsePlan(*flagPlan)
		if err != nil {
			t.Fatal(err)
		}
		return map[string]plan{"plan": p}
	}
	seeds := []uint64{1, 2}
	if *flagSeeds != "" || testkit.Soak {
		seeds = nil
	}
	for text := range strings.FieldsFuncSeq(*flagSeeds, func(r rune) bool { return r == ',' }) {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		seeds = append(seeds, seed)
	}
	for *flagSeeds == "" && testkit.Soak && len(seeds) < soakSeeds {
		seeds = append(seeds, rand.Uint64N(1e9))
	}
	all := map[string]plan{}
	for _, seed := range seeds {
		if *flagChanges > 0 {
			all[fmt.Sprint("changes=", seed)] = newChangePlan(seed, *flagChanges)
		} else {
			all[fmt.Sprint("seed=", seed)] = newPlan(seed, *flagSteps)
		}
	}
	if *flagSeeds == "" && testkit.Soak {
		for i := range uint64(soakChangeSeeds) {
			seed := seeds[0] + i // Consecutive seeds begin with different layouts.
			all[fmt.Sprint("changes=", seed)] = newChangePlan(seed, soakChanges)
		}
	}
	if *flagSeeds == "" {
		// At some boots, two pods get each other's addresses.
		reboots, err := parsePlan("install:current add:db add:media" + strings.Repeat(" reboot", 20))
		if err != nil {
			t.Fatal(err)
		}
		all["reboots"] = reboots
		all["neighbours"] = neighbourPlan()
	}
	return all
}

// runPlan runs a plan on a new host until its first violation, and returns the calls up to there.
func runPlan(t *testing.T, bin binaries, p plan, down *downtimes) (*violation, plan) {
	m := newModel()
	h := newHost(t, bin)
	c := newChecker(h, m, bin)
	for i, next := range p {
		commands, ok := next.apply(m)
		if !ok {
			t.Fatalf("step %d, %s, is impossible with this binary", i, next)
		}
		t.Logf("%s step %d: %s", time.Now().Format(time.TimeOnly), i, next)
		v := c.run(commands)
		if v == nil {
			v = c.check()
		}
		if v == nil && m.last.isBadEdit {
			down.add(*m.badEdit, c.downtime)
		}
		if v != nil && *flagOnly != "" && string(v.invariant) != *flagOnly {
			t.Logf("ignoring a violation of %q: %s", v.invariant, v.detail)
		} else if v != nil {
			h.logState()
			return v, p[:i+1]
		}
	}
	return nil, p
}

// logState logs what an operator would look at, and saves the logs for "go test -artifacts".
func (h *host) logState() {
	out, _ := h.shell(`exec 2>&1; set +e
		holdfast status -o wide | grep -v '^$'; holdfast disks | grep -v ' - *- *- '; kubectl get pods,pvc,pv -A --request-timeout 5s
		tail -n 15 /var/log/holdfast.log`)
	h.t.Log(out)
	if err := os.CopyFS(filepath.Join(h.t.ArtifactDir(), "log"), os.DirFS(h.Dir+"/var/log")); err != nil {
		h.t.Log(err)
	}
}
