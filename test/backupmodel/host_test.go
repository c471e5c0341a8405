package backupmodel

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var flagLayouts = flag.String("layouts", "", "the layouts of each host, separated by commas (default: a random selection)")

// A host is a directory that stands for the filesystem of a machine, with the model of what is in it.
type host struct {
	t      *testing.T
	random *rand.Rand
	node   node
	source source

	// env has further variables for the node's commands.
	env []string

	// top contains everything. root is the node's root directory, srv a directory of the owner, and disk a second disk.
	top, root, srv, disk string
	// manifests is the manifest directory as the settings name it, and realManifests is where its files are.
	manifests, realManifests string
	// pathModes is the setting backups.paths.
	pathModes map[string]string

	apps  []*app
	items []*item
	// fixtures are what the owner repeats on a new host before a restore. They mount mountPoints, in that order.
	fixtures    []func()
	mountPoints []string
	devices     []string
	// hasNewDisks is set once the devices have lost their data.
	hasNewDisks bool

	// generation counts the rounds of writes. Each file names the generation that wrote it.
	generation int
}

// A kind says who writes an item, which decides what a restore may do to it.
type kind string

const (
	manifest kind = "manifest"
	volume   kind = "volume"   // a pod can write it
	excluded kind = "excluded" // the owner has excluded it from backups
	plain    kind = "plain"    // the owner or a program of the host writes it
	symlink  kind = "symlink"
)

// An item is a file or a directory that a restore treats as a whole. The items inside a directory are no part of it.
type item struct {
	kind kind
	// name is the path as a manifest has it, or NAMESPACE/NAME for a claim. The subPaths of a volume have its name.
	name string
	// path has no symlinks. For a claim that the node provisions, it is empty until the claim is bound.
	path    string
	subPath string
	app     *app

	isFile      bool
	isLinked    bool // name leads through a symlink, other than the manifest directory itself
	startsEmpty bool
	// importer is the directory that has hard links to this directory's files.
	importer *item
}

func (it *item) String() string {
	return fmt.Sprintf("%s %s of %s", it.kind, filepath.Join(it.name, it.subPath), it.app.name)
}

func (it *item) isClaim() bool { return !filepath.IsAbs(it.name) }

// An app is an application with one Deployment, or a project without a manifest.
type app struct {
	*host
	name, dir    string
	manifestFile string
	manifest     *item
	uid          int
	mounts       []mount
	// claims are the application's claims, with the path of each PersistentVolume that its manifest defines, or "".
	claims map[string]string
	// isLate indicates that the application and its files appear only after the backup.
	isLate    bool
	isStopped bool
}

type mount struct {
	*item
	readOnly bool
}

func (m mount) storesData() bool { return !m.readOnly && m.kind == volume }

// generate creates the directories, disks and symlinks of a random host in top.
func (h *host) generate(top string) {
	h.top, h.root, h.srv, h.disk = top, top+"/node", top+"/srv", top+"/mnt/disk"
	h.manifests, h.realManifests = h.root+"/manifests", h.root+"/manifests"
	h.pathModes = map[string]string{}
	h.addDisk(h.disk)

	kinds := append(slices.Sorted(maps.Keys(manifestDirs)), "default")
	if h.source.isOfOtherNode {
		kinds = []string{"default", "disk", "symlink"} // That node has its manifests in its root directory.
	}
	dirKind := pick(h, kinds)
	manifestDirs[dirKind](h)
	h.mkdir(h.realManifests)

	var names []string
	for _, l := range layouts {
		isChosen := h.chance(0.7)
		if *flagLayouts != "" {
			isChosen = slices.Contains(strings.Split(*flagLayouts, ","), l.name)
		}
		isImpossible := l.needs == ownMounts && dirKind == "bind mount" || l.needs == currentBackups && h.source.isOld
		if isChosen && !isImpossible {
			l.arrange(h.addApp(l.name))
			names = append(names, l.name)
		}
	}
	for _, a := range h.apps {
		if a.manifestFile != "" {
			a.manifest = a.addFile(manifest, a.manifestFile)
		}
	}
	h.t.Logf("manifest directory: %s; layouts: %s", dirKind, strings.Join(names, ","))
}

func pick[T any](h *host, choices []T) T { return choices[h.random.IntN(len(choices))] }

func (h *host) chance(p float64) bool { return h.random.Float64() < p }

func (h *host) must(err error) {
	h.t.Helper()
	testkit.Must(h.t, err)
}

// logf logs paths as the host has them, without the test's directory.
func (h *host) logf(format string, args ...any) {
	h.t.Helper()
	h.t.Log(strings.ReplaceAll(fmt.Sprintf(format, args...), h.top, ""))
}

func (h *host) mkdir(dir string) { h.must(os.MkdirAll(dir, 0o755)) }

// direct returns a path without the link or the mount that leads to the manifest directory.
func (h *host) direct(path string) string {
	if below, ok := fspath.Rel(path, h.manifests); ok {
		return filepath.Join(h.realManifests, below)
	}
	return path
}

func (h *host) addFixture(prepare func()) {
	prepare()
	h.fixtures = append(h.fixtures, prepare)
}

func (h *host) addDisk(dir string) {
	device := testenv.LoopDevice(h.t, 2<<30)
	h.format(device)
	h.devices = append(h.devices, device)
	h.mountPoints = append(h.mountPoints, dir)
	h.addFixture(func() { disktest.Mount(h.t, device, dir, "ext4") })
}

// format creates a filesystem that takes few writes to create.
func (h *host) format(device string) {
	disktest.Run(h.t, "mkfs.ext4", "-qF", "-N", "30000", "-O", "^has_journal", "-E", "nodiscard", device)
}

func (h *host) addBindMount(dir, source string) {
	h.mountPoints = append(h.mountPoints, dir)
	h.addFixture(func() {
		h.mkdir(dir)
		disktest.Bind(h.t, source, dir)
	})
}

// symlink creates a link in place of nothing or of an empty directory, and the directory that it leads to or into.
func (h *host) symlink(link, target string, isDir bool) {
	h.mkdir(filepath.Dir(link))
	_ = os.Remove(link) // Symlink fails if something is left.
	h.must(os.Symlink(target, link))
	if !filepath.IsAbs(target) {
		target = filepath.Join(filepath.Dir(link), target)
	}
	if !isDir {
		target = filepath.Dir(target)
	}
	h.mkdir(target)
}

// replace makes the host a new one. Only its further disks can survive.
func (h *host) replace(disksSurvive bool) {
	for _, dir := range slices.Backward(h.mountPoints) {
		disktest.Unmount(h.t, dir)
	}
	for _, dir := range []string{h.root, h.srv, filepath.Dir(h.disk), filepath.Join(h.top, trashName)} {
		h.must(os.RemoveAll(dir))
	}
	if !disksSurvive {
		h.hasNewDisks = true
		for _, device := range h.devices {
			h.format(device)
		}
	}
	for _, prepare := range h.fixtures {
		prepare()
	}
}

func (h *host) addApp(name string) *app {
	a := &app{host: h, name: name, uid: pick(h, []int{0, 1000}), claims: map[string]string{}}
	a.dir = filepath.Join(pick(h, []string{h.manifests, h.realManifests}), name)
	a.manifestFile = a.dir + "/app.yaml"
	h.apps = append(h.apps, a)
	return a
}

// addPeer adds an application that can share the data of a.
func (a *app) addPeer() *app {
	b := a.addApp(a.name + "-peer")
	b.uid = a.uid
	return b
}

// add adds a directory, which the first write creates.
func (a *app) add(k kind, name string) *item {
	it := &item{kind: k, name: name, app: a, path: a.resolve(name)}
	it.isLinked = it.path != a.direct(name)
	a.items = append(a.items, it)
	return it
}

// resolve returns a path without symlinks. Its last element may be a link to a missing file.
func (h *host) resolve(path string) string {
	if target, err := os.Readlink(path); err == nil && filepath.IsAbs(target) {
		path = target
	}
	return h.direct(fspath.Real(path))
}

func (a *app) addFile(k kind, name string) *item {
	it := a.add(k, name)
	it.isFile = true
	return it
}

// addLink adds a symlink. A backup has it only if it is in the manifest directory, so the owner repeats the others.
func (a *app) addLink(name, target string) {
	it := a.addFile(symlink, name)
	create := func() { a.symlink(name, target, filepath.Ext(target) != ".yaml") }
	if fspath.Within(it.path, a.realManifests) && !a.source.isOld {
		create()
	} else {
		a.addFixture(create)
	}
}

// addClaim adds a claim for a PersistentVolume at dir. If dir is "", the node provisions the volume.
func (a *app) addClaim(dir string) *item {
	it := &item{kind: volume, name: "default/" + a.name, app: a}
	if dir != "" {
		it.path = a.resolve(dir)
	}
	a.claims[a.name] = dir
	a.items = append(a.items, it)
	return it
}

func (a *app) mount(it *item) { a.mounts = append(a.mounts, mount{item: it}) }
func (a *app) reads(it *item) { a.mounts = append(a.mounts, mount{item: it, readOnly: true}) }

// writes adds a host directory, and mounts it.
func (a *app) writes(dir string) *item {
	it := a.add(volume, dir)
	a.mount(it)
	return it
}

// mountPart mounts a subdirectory of a volume with subPath.
func (a *app) mountPart(all *item, subPath string) {
	part := *all
	part.app, part.subPath = a, subPath
	if part.path != "" {
		part.path = filepath.Join(all.path, subPath)
	}
	a.items = append(a.items, &part)
	a.mount(&part)
}

// bind records the directory of a claim that the node has provisioned.
func (h *host) bind(claim, dir string) {
	for _, it := range h.items {
		if it.name == "default/"+claim {
			it.path = filepath.Join(dir, it.subPath)
		}
	}
}

// itemAt returns the innermost item that contains a path, or nil.
func (h *host) itemAt(path string) (found *item) {
	for _, it := range h.items {
		if it.path != "" && fspath.Within(path, it.path) && (found == nil || len(it.path) > len(found.path)) {
			found = it
		}
	}
	return found
}

// around returns the item whose directory contains another item, or nil.
func (h *host) around(it *item) *item { return h.itemAt(filepath.Dir(it.path)) }

// writers returns the applications that store data in an item, through a mount of it or of a directory above it.
// A mount above all the data of the restored application does not count.
func (h *host) writers(it *item, restored *app) (apps []*app) {
	isAboveAll := func(m mount) bool {
		return !slices.ContainsFunc(restored.mounts, func(own mount) bool { return own.storesData() && !fspath.Below(own.path, m.path) })
	}
	for _, a := range h.apps {
		if slices.ContainsFunc(a.mounts, func(m mount) bool { return m.storesData() && fspath.Within(it.path, m.path) && !isAboveAll(m) }) {
			apps = append(apps, a)
		}
	}
	return apps
}

// isOnNewDisk reports whether an item's disk has been replaced. If the backup does not have its data, the node cannot
// tell that from a wrong disk, so the item's pods wait for the owner.
func (h *host) isOnNewDisk(it *item) bool {
	return h.hasNewDisks && slices.ContainsFunc(h.mountPoints, func(dir string) bool { return fspath.Within(it.path, dir) })
}
