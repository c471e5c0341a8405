package coverage

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// nestedDirs are the directories of the generated nodes.
var nestedDirs = strings.Fields("/a /a/b /a/b/c /a/b/c/d /a/e /a-z /srv /srv/disk /srv/disk/f")

// randomNode returns a node whose pods mount some of nestedDirs, with random annotations and a random backups.paths.
func randomNode(random *rand.Rand) Node {
	n := Node{RootDir: "/node", Host: fakeHost{}, Settings: nodeconfig.Backups{Paths: nodeconfig.PathModes{}}}
	n.Places = NewPlaces(mounttable.NewTable([]*mountinfo.Info{{Mountpoint: "/srv/disk", Root: "/", Major: 8, FSType: "ext4"}}), nil)
	modes := nodeconfig.BackupModes()
	for range 3 {
		var mounts []string
		for _, dir := range nestedDirs {
			switch random.IntN(8) {
			case 0:
				mounts = append(mounts, dir)
			case 1:
				mounts = append(mounts, dir+"="+modes[random.IntN(len(modes))])
			}
		}
		n.Usage.Volumes = append(n.Usage.Volumes, pod(strings.Join(mounts, " "))...)
	}
	for _, dir := range nestedDirs {
		if random.IntN(7) == 0 {
			n.Settings.Paths[dir] = modes[random.IntN(len(modes))]
		}
	}
	return n
}

// readers returns the targets whose backups have a file in dir.
func readers(targets []Target, dir string) (found []Target) {
	for _, t := range targets {
		omits := func(relative string) bool { return fspath.Within(dir, filepath.Join(t.Path, relative)) }
		inner, _ := fakeHost{}.MountPoint(dir)
		outer, _ := fakeHost{}.MountPoint(t.Path)
		if !t.IsExcluded() && fspath.Within(dir, t.Path) && inner == outer && !slices.ContainsFunc(t.Uncovered, omits) {
			found = append(found, t)
		}
	}
	return found
}

func TestGeneratedModes(t *testing.T) {
	for seed := range uint64(3000) {
		n := randomNode(rand.New(rand.NewPCG(seed, 0)))
		c := Survey(n)
		for _, dir := range nestedDirs {
			found := readers(c.Targets, dir)
			fail := func(rule string) {
				t.Fatalf("seed %d: %s: %s\npaths: %v\nvolumes: %+v\nreaders: %+v", seed, dir, rule, n.Settings.Paths, n.Usage.Volumes, found)
			}
			isMounted := func(excluded bool) bool {
				return slices.ContainsFunc(n.Usage.Volumes, func(v hostvolume.Volume) bool { return v.Path == dir && (v.Mode == "exclude") == excluded })
			}

			listed, mode := n.Settings.Paths.Of(dir)
			switch {
			case len(found) > 1:
				fail("a file is stored once")
			case mode == "exclude" && len(found) > 0:
				fail("the longest listed path excludes it, whatever the annotations say")
			case mode != "" && mode != "exclude" && (len(found) == 0 || found[0].Mode != mode || found[0].Source.Listed != listed):
				fail("the longest listed path gives it its mode, whatever the annotations say")
			case mode == "" && isMounted(false) && !isMounted(true) && (len(found) == 0 || found[0].Path != dir):
				fail("a pod's volume has its own backup, whatever other pods say of the directories around it")
			}
		}
	}
}

func TestGeneratedTrees(t *testing.T) {
	joined := 0
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 1))
		c := Survey(randomNode(random))
		targets := slices.DeleteFunc(slices.Clone(c.Targets), Target.IsExcluded)
		before := map[string][]Target{}
		for _, dir := range nestedDirs {
			before[dir] = readers(targets, dir)
		}
		for _, target := range targets {
			target.SharesFiles = random.IntN(3) == 0
		}

		modes := map[string]string{}
		for _, tree := range c.Trees(targets) {
			tree.Join()
			modes[tree.Outer.Path] = tree.Mode
			joined++
		}
		stored := slices.DeleteFunc(targets, func(t Target) bool { return t.Relative != "" })
		for _, dir := range nestedDirs {
			after := readers(stored, dir)
			if len(after) != len(before[dir]) {
				t.Fatalf("seed %d: %s is in %d backups, and was in %d before the trees were joined", seed, dir, len(after), len(before[dir]))
			}
			if len(after) > 0 && modes[after[0].Path] != "" && rank(modes[after[0].Path]) > rank(before[dir][0].Mode) {
				t.Fatalf("seed %d: %s is read as %s, and its own mode is %s", seed, dir, modes[after[0].Path], before[dir][0].Mode)
			}
		}
	}
	if joined == 0 {
		t.Error("no seed has a tree")
	}
}

func TestTrees(t *testing.T) {
	for name, test := range map[string]struct{ pod, shares, want string }{
		"a file manager":          {pod: "/a /a/db /a/blog"},
		"hard links":              {pod: "/a /a/db /a/downloads /a/films", shares: "/a/downloads /a/films", want: "/a=consistent+/a/downloads+/a/films"},
		"inside a live directory": {pod: "/a=live /a/db /a/films", shares: "/a/films", want: "/a=consistent+/a/films"},
		"one mode":                {pod: "/a=live /a/b=live /a/b/c=live", want: "/a=live+/a/b+/a/b/c"},
		"two modes":               {pod: "/a=live /a/db=consistent", shares: "/a/db"},
		"two filesystems":         {pod: "/srv=live /srv/disk=live", shares: "/srv/disk"},
		"behind an exclusion":     {pod: "/a=live /a/b=exclude /a/b/c=live"},
	} {
		c := survey(pod(test.pod))
		targets := slices.DeleteFunc(slices.Clone(c.Targets), Target.IsExcluded)
		for _, target := range targets {
			target.SharesFiles = slices.Contains(strings.Fields(test.shares), target.Path)
		}
		var got strings.Builder
		for _, tree := range c.Trees(targets) {
			fmt.Fprintf(&got, "%s=%s", tree.Outer.Path, tree.Mode)
			for _, inner := range tree.Inner {
				got.WriteString("+" + inner.Path)
			}
		}
		if got.String() != test.want {
			t.Errorf("%s: got %q, want %q", name, got.String(), test.want)
		}
	}
}
