package reconciler

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/deleter"
	"github.com/holdfast-dev/holdfast/internal/provisioner/deleter/cleanupjob"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/discoverer"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	diskledger "github.com/holdfast-dev/holdfast/internal/provisioner/reconciler/ledger"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

const className = "fast"

// A testNode is a reconciler with real disks, records and cleaners, and a fake API. Nothing runs in the
// background: the provisioner acts only in settle, so a test chooses what it has seen at each step.
type testNode struct {
	t *testing.T
	// dir is the discovery directory. PVs call it hostDir, which does not exist.
	dir, hostDir string
	podsDir      string
	client       *fake.Clientset
	api          *pvStore
	recorder     *record.FakeRecorder
	events       []string // received from the recorder

	// A change of these fields takes effect at the next restart.
	object       *v1.Node
	installation lifecycle.Node
	storageClass *storagev1.StorageClass
	settings     settings.Settings // without storageClassMap
	class        settings.Class

	// silentWatch withholds the changes of PVs from the cache.
	silentWatch bool
	// busyCleaners leaves the cleanings in their queue.
	busyCleaners bool
	// intercept runs each effect of the provisioner, such as "save record" or "create persistentvolumes".
	intercept func(op string, effect func() error) error
	// crashed makes settle restart the provisioner.
	crashed bool

	*process
}

// A process is what a restart of the provisioner discards.
type process struct {
	r          *Reconciler
	cache      *volumecache.Cache
	records    *diskledger.Ledger
	discoverer *discoverer.Discoverer
	deleter    *deleter.Deleter
	cleanings  cleanings
	polled     sets.Set[string] // the paths whose last sync has requested another
	// watchesAll indicates that the watch includes the PVs with another node's labels.
	watchesAll bool
}

// newTestNode returns a node without disks. Its provisioner starts at the first call of settle.
func newTestNode(t *testing.T) *testNode {
	t.Helper()
	testenv.Need(t, "root", "loop")
	n := &testNode{
		t:            t,
		dir:          t.TempDir(),
		hostDir:      t.TempDir() + "/disks",
		podsDir:      t.TempDir(),
		api:          &pvStore{pvs: map[string]*v1.PersistentVolume{}},
		recorder:     record.NewFakeRecorder(10_000),
		object:       nodeObject("edge"),
		storageClass: &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: className}},
		intercept:    func(_ string, effect func() error) error { return effect() },
	}
	n.client = fake.NewSimpleClientset(n.object)
	n.client.PrependReactor("*", "*", func(action clienttesting.Action) (_ bool, object runtime.Object, _ error) {
		resource := action.GetResource().Resource
		err := n.intercept(action.GetVerb()+" "+resource, func() (err error) {
			if resource == "persistentvolumes" {
				object, err = n.api.serve(action)
			} else {
				object, err = serveTracked(n.client.Tracker(), action)
			}
			return err
		})
		if err != nil {
			return true, nil, err
		}
		return true, object, nil
	})
	t.Cleanup(n.stop)
	return n
}

func nodeObject(name string) *v1.Node {
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{
		Name:   name,
		UID:    "00000000-0000-0000-0000-000000000001",
		Labels: map[string]string{v1.LabelHostname: name},
	}}
}

// stop ends the provisioner. It misses all that happens until the next settle.
func (n *testNode) stop() {
	if n.process != nil {
		testkit.Must(n.t, n.records.Close())
	}
	n.process = nil
	n.crashed = false
}

func (n *testNode) start() {
	n.t.Helper()
	s, class := n.settings, n.class
	class.HostDir, class.MountDir = n.hostDir, n.dir
	s.StorageClassMap = map[string]settings.Class{className: class}
	testkit.Must(n.t, s.Complete())
	currentSettings := func() *settings.Settings { return &s }

	p := &process{cache: volumecache.New(), records: diskledger.New(""), cleanings: cleanings{}, polled: sets.New[string]()}
	n.process = p
	log := slog.New(slog.NewTextHandler(n.t.Output(), nil))
	events := telemetry.NewReporter(n.recorder, n.object.Name, log)
	metrics := telemetry.New(nil)
	inventory := diskprobe.NewWithConfig(diskprobe.Config{PodsDir: n.podsDir, HealthInterval: time.Hour})
	jobs := cleanupjob.New(n.client.BatchV1().Jobs(metav1.NamespaceDefault), "holdfast.local/cleaner", p.cache, metrics)
	p.discoverer = discoverer.New(discoverer.Config{
		Cache:     p.cache,
		Inventory: inventory,
		Settings:  currentSettings,
		Acquire:   p.records.Acquire,
		Reserved:  diskledger.Subdir,
		Watch:     func(discoverer.Interest) {},
		Warn:      events.NodeWarning,
	})
	p.deleter = deleter.New(deleter.Config{
		PVs:       n.client.CoreV1().PersistentVolumes(),
		Jobs:      jobs,
		Inventory: inventory,
		Settings:  currentSettings,
		Events:    events,
		Metrics:   metrics,
		Log:       log,
		Unshared:  func(ctx context.Context, task lifecycle.Task) error { return p.r.ConfirmWipe(ctx, task) },
	})
	p.r = New(Config{
		Client:      n.client,
		Node:        n.installation,
		Cache:       p.cache,
		Inventory:   inventory,
		Ledger:      interceptedLedger{p.records, n},
		Tracker:     p.cleanings,
		Jobs:        jobs,
		ResetRoot:   p.deleter.ResetRoot,
		VerifyCache: n.verifyCache,
		WatchAllPVs: func(*v1.PersistentVolume) { n.watchAllPVs() },
		ListPVs:     n.listPVs,
		Period:      time.Second,
		Events:      events,
		Metrics:     metrics,
		Log:         log,

		ListOtherPVs: n.listOtherPVs,
	})

	p.cache.SetNode(n.object)
	p.cache.SetStorageClass(className, n.storageClass)
	n.relist()
	p.discoverer.Scan(n.t.Context())
}

// settle lets the provisioner work until only polls are left. Each call retries the failed cleanings once.
func (n *testNode) settle() {
	n.t.Helper()
	ctx := n.t.Context()
	if n.crashed {
		n.stop()
	}
	if n.process == nil {
		n.start()
		n.r.setRunning(true)
	}
	for id, c := range n.cleanings {
		if c.state.Err != nil {
			delete(n.cleanings, id)
			n.cache.Touch(c.task.Record.Path)
		}
	}

	wasIdle := false
	for range 100 {
		n.deliverEvents()
		n.discoverer.Scan(ctx)
		changed := n.cache.TakeChanged()
		if n.crashed || (wasIdle && len(changed) == 0) {
			return
		}
		wasIdle = len(changed) == 0

		for _, path := range sets.List(n.polled.Insert(changed...)) {
			out := n.r.sync(ctx, trigger{path: path, at: time.Now()})
			if out.err == nil && !out.poll && out.retryAt.IsZero() {
				n.polled.Delete(path)
			}
		}
		if !n.busyCleaners {
			n.runCleanings()
		}
	}
	n.t.Fatalf("the provisioner does not come to rest: %+v", n.r.Entries())
}

// await settles until check returns nil. One call may not suffice, because another process, such as udev, can
// keep a device busy for a moment.
func (n *testNode) await(what string, check func() error) {
	n.t.Helper()
	testkit.Eventually(n.t, what, func() error {
		n.settle()
		return check()
	})
}

// elapse makes all that the provisioner has observed older by d.
func (n *testNode) elapse(d time.Duration) {
	for path, o := range n.r.observations {
		o.since = o.since.Add(-d)
		n.r.observations[path] = o
	}
}

func (n *testNode) isWatched(pv *v1.PersistentVolume) bool {
	return localpv.Reaches(pv, n.object) && (n.watchesAll || !localpv.Hidden(pv, n.object.Name))
}

func (n *testNode) relist() {
	n.api.takeEvents()
	n.cache.ReplacePVs(slices.DeleteFunc(n.api.list(), func(pv *v1.PersistentVolume) bool { return !n.isWatched(pv) }))
}

func (n *testNode) deliverEvents() {
	if n.silentWatch {
		return
	}
	for _, event := range n.api.takeEvents() {
		switch pv := event.Object.(*v1.PersistentVolume); {
		case !n.isWatched(pv):
		case event.Type == watch.Deleted:
			n.cache.DeletePV(pv)
		default:
			n.cache.SetPV(pv)
		}
	}
}

func (n *testNode) watchAllPVs() {
	if !n.watchesAll {
		n.watchesAll = true
		n.relist()
	}
}

func (n *testNode) listPVs(context.Context, time.Time) ([]*v1.PersistentVolume, error) {
	var pvs []*v1.PersistentVolume
	err := n.intercept("list persistentvolumes", func() error {
		pvs = slices.DeleteFunc(n.api.list(), func(pv *v1.PersistentVolume) bool { return !localpv.Reaches(pv, n.object) })
		return nil
	})
	if err != nil {
		return nil, err
	}
	return pvs, nil
}

func (n *testNode) listOtherPVs(context.Context, time.Time) (pvs []*v1.PersistentVolume, _ error) {
	err := n.intercept("list other persistentvolumes", func() error {
		pvs = slices.DeleteFunc(n.api.list(), func(pv *v1.PersistentVolume) bool { return localpv.Reaches(pv, n.object) })
		return nil
	})
	return pvs, err
}

func (n *testNode) verifyCache(ctx context.Context, since time.Time) (bool, error) {
	pvs, err := n.listPVs(ctx, since)
	if slices.ContainsFunc(pvs, func(pv *v1.PersistentVolume) bool { return !n.isWatched(pv) }) {
		n.watchAllPVs()
		return false, nil
	}
	return err == nil, err
}

type interceptedLedger struct {
	*diskledger.Ledger
	n *testNode
}

func (l interceptedLedger) Save(rec lifecycle.Record) (lifecycle.Record, error) {
	err := l.n.intercept("save record", func() (err error) {
		rec, err = l.Ledger.Save(rec)
		return err
	})
	return rec, err
}

func (l interceptedLedger) Delete(id string) error {
	return l.n.intercept("delete record", func() error { return l.Ledger.Delete(id) })
}

// cleanings is a [deleter.Table] whose tasks run only in runCleanings. Its keys are the IDs of records.
type cleanings map[string]*cleaning

type cleaning struct {
	task  lifecycle.Task
	state lifecycle.Cleaning
}

func (c cleanings) Ensure(task lifecycle.Task) lifecycle.Cleaning {
	id := task.Record.ID
	if c[id] == nil {
		c[id] = &cleaning{state: lifecycle.Cleaning{Progress: "queued"}}
	}
	c[id].task = task
	return c[id].state
}

func (c cleanings) Drop(_ context.Context, id string) error {
	delete(c, id)
	return nil
}

func (n *testNode) runCleanings() {
	for _, id := range slices.Sorted(maps.Keys(n.cleanings)) {
		c := n.cleanings[id]
		if c.state.Progress == "" {
			continue
		}
		err := n.intercept("clean", func() error {
			c.state = n.deleter.Clean(n.t.Context(), c.task, func(string, *cleaner.Checkpoint) {})
			return c.state.Err
		})
		if err != nil {
			c.state = lifecycle.Cleaning{Err: err, RetryAt: time.Now()}
		}
		n.cache.Touch(c.task.Record.Path)
	}
}

// fail makes each effect with the name op fail, in place of any earlier interception.
func (n *testNode) fail(op string, err error) (repair func()) {
	n.intercept = func(name string, effect func() error) error {
		if name == op {
			return err
		}
		return effect()
	}
	return func() { n.intercept = func(_ string, effect func() error) error { return effect() } }
}

// before runs change once, just before the next effect with the name op.
func (n *testNode) before(op string, change func()) {
	pending := true
	n.intercept = func(name string, effect func() error) error {
		if name == op && pending {
			pending = false
			change()
		}
		return effect()
	}
	n.t.Cleanup(func() {
		if pending {
			n.t.Errorf("the provisioner did not %s", op)
		}
	})
}

func (n *testNode) path(entry string) string     { return n.dir + "/" + entry }
func (n *testNode) hostPath(entry string) string { return n.hostDir + "/" + entry }

// link creates or re-points an entry that leads to a device.
func (n *testNode) link(device, entry string) { disktest.Link(n.t, device, n.path(entry)) }

func (n *testNode) unlink(entry string) { testkit.Must(n.t, os.Remove(n.path(entry))) }

// addDevice points an entry at a new, blank device, and returns the path of that device.
func (n *testNode) addDevice(entry string) string {
	device := testenv.LoopDevice(n.t, deviceSize)
	n.link(device, entry)
	return device
}

func (n *testNode) addTmpfs(entry string) { disktest.Tmpfs(n.t, n.path(entry)) }

// addFilesystem mounts a new filesystem on an entry, and returns the path of its device.
func (n *testNode) addFilesystem(entry string) string {
	device := testenv.LoopDevice(n.t, deviceSize)
	disktest.Mkfs(n.t, "ext4", device)
	disktest.Mount(n.t, device, n.path(entry), "ext4")
	return device
}

// forEachKind runs a test for a node whose entry "a" is a device, and for one where it is a mount point.
func forEachKind(t *testing.T, test func(*testing.T, *testNode)) {
	t.Run("device", func(t *testing.T) {
		n := newTestNode(t)
		n.addDevice("a")
		test(t, n)
	})
	t.Run("mount point", func(t *testing.T) {
		n := newTestNode(t)
		n.addTmpfs("a")
		test(t, n)
	})
}
