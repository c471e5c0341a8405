package deleter

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/deleter/cleanupjob"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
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

const (
	deviceSize = 16 << 20
	secret     = "a tenant's data"
	jobName    = "cleanup-pv"
)

// A wipe is the task for a released device, which has a secret in its middle. A test may change any field
// before it calls clean.
type wipe struct {
	t       *testing.T
	device  string
	podsDir string
	task    lifecycle.Task
	// pv is what the API has, or nil.
	pv *v1.PersistentVolume
	// errShared is the result of Config.Unshared.
	errShared error
	// runJob does the work of a new Job, and sets its status.
	runJob func(*batchv1.Job)

	client *fake.Clientset
	events *record.FakeRecorder
}

func newWipe(t *testing.T) *wipe {
	t.Helper()
	w := &wipe{t: t, device: testenv.LoopDevice(t, deviceSize), podsDir: t.TempDir(), events: record.NewFakeRecorder(1000)}
	w.write(w.device, secret)
	link := t.TempDir() + "/a"
	disktest.Link(t, w.device, link)
	entry := inspect(t, link)

	w.pv = &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv-uid"}}
	w.pv.Spec.ClaimRef = &v1.ObjectReference{UID: "claim-uid"}
	w.pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimDelete
	w.pv.Status.Phase = v1.VolumeReleased
	class := settings.Class{BlockCleaner: &cleaner.Spec{Method: cleaner.Zero}, CleanTimeout: metav1.Duration{Duration: time.Hour}}
	rec := lifecycle.Record{Identity: entry.Identity, Path: link, Class: class}
	w.task = lifecycle.Task{Record: rec.Observe(w.pv), Entry: entry, PV: w.pv.DeepCopy()}

	w.client = fake.NewSimpleClientset()
	w.client.PrependReactor("get", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
		return w.pv != nil, w.pv, nil
	})
	w.runJob = func(job *batchv1.Job) {
		w.write(w.task.Entry.Path, strings.Repeat("\x00", len(secret)))
		job.Status.Succeeded = 1
	}
	w.client.PrependReactor("create", "jobs", func(action clienttesting.Action) (bool, runtime.Object, error) {
		job := action.(clienttesting.CreateAction).GetObject().(*batchv1.Job)
		w.runJob(job)
		return true, job, w.client.Tracker().Create(action.GetResource(), job, action.GetNamespace())
	})
	return w
}

func inspect(t *testing.T, path string) (entry diskprobe.Entry) {
	t.Helper()
	testkit.Eventually(t, "the volume responds", func() error {
		entry = diskprobe.New().Inspect(t.Context(), path)
		return entry.Err
	})
	return entry
}

func (w *wipe) write(device, text string) {
	w.t.Helper()
	f, err := os.OpenFile(device, os.O_WRONLY|os.O_SYNC, 0)
	testkit.Must(w.t, err)
	_, err = f.WriteAt([]byte(text), deviceSize/2)
	testkit.Must(w.t, errors.Join(err, f.Close()))
}

func (w *wipe) wantSecret(device string, want bool) {
	w.t.Helper()
	f, err := os.Open(device)
	testkit.Must(w.t, err)
	data := make([]byte, len(secret))
	_, err = f.ReadAt(data, deviceSize/2)
	testkit.Must(w.t, errors.Join(err, f.Close()))
	if got := string(data) == secret; got != want {
		w.t.Errorf("%s has the tenant's data: got %t, want %t", device, got, want)
	}
}

func (w *wipe) deleter() *Deleter {
	s := &settings.Settings{}
	cache := volumecache.New()
	cache.SetNode(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "edge"}})
	cache.SetScan(&volumecache.Scan{Settings: s})
	log := slog.New(slog.NewTextHandler(w.t.Output(), nil))
	metrics := telemetry.New(nil)
	return New(Config{
		PVs:       w.client.CoreV1().PersistentVolumes(),
		Jobs:      cleanupjob.New(w.client.BatchV1().Jobs(metav1.NamespaceDefault), "holdfast.local/cleaner", cache, metrics),
		Inventory: diskprobe.NewWithConfig(diskprobe.Config{PodsDir: w.podsDir}),
		Settings:  func() *settings.Settings { return s },
		Events:    telemetry.NewReporter(w.events, "edge", log),
		Metrics:   metrics,
		Log:       log,
		Unshared:  func(context.Context, lifecycle.Task) error { return w.errShared },
	})
}

// clean makes an attempt, and repeats it if the host was too busy to inspect the device.
func (w *wipe) clean(ctx context.Context) (result lifecycle.Cleaning) {
	w.t.Helper()
	testkit.Until(w.t, "the device responds", func() bool {
		result = w.deleter().Clean(ctx, w.task, func(string, *cleaner.Checkpoint) {})
		return !errors.Is(result.Err, diskprobe.ErrTimeout)
	})
	return result
}

func (w *wipe) wantFailure(text string) {
	w.t.Helper()
	result := w.clean(w.t.Context())
	switch {
	case result.Proof != nil:
		w.t.Errorf("proof: got %+v, want none", result.Proof)
	case result.Err == nil || !strings.Contains(result.Err.Error(), text):
		w.t.Errorf("got the error %v, want one with %q", result.Err, text)
	}
}

func (w *wipe) hasEvent(reason string) (found bool) {
	for len(w.events.Events) > 0 {
		found = strings.Contains(<-w.events.Events, " "+reason+" ") || found
	}
	return found
}

func (w *wipe) hasJob() bool {
	_, err := w.client.BatchV1().Jobs(metav1.NamespaceDefault).Get(w.t.Context(), jobName, metav1.GetOptions{})
	return err == nil
}

// inProcessAndInJob runs a test for both places in which a device is cleaned.
func inProcessAndInJob(t *testing.T, test func(*testing.T, *wipe)) {
	for name, job := range map[string]string{"in process": "", "in a Job": jobName} {
		t.Run(name, func(t *testing.T) {
			w := newWipe(t)
			w.task.Record.Job = job
			test(t, w)
		})
	}
}

func TestClean(t *testing.T) {
	inProcessAndInJob(t, func(t *testing.T, w *wipe) {
		result := w.clean(t.Context())
		testkit.Must(t, result.Err)
		w.wantSecret(w.device, false)
		switch p := result.Proof; {
		case p.PVUID != w.pv.UID:
			t.Errorf("proof: PV UID: got %v, want %v", p.PVUID, w.pv.UID)
		case p.Job != w.task.Record.Job:
			t.Errorf("proof: Job: got %v, want %v", p.Job, w.task.Record.Job)
		case p.Verified != cleaner.VerifiedZero:
			t.Errorf("proof: verification: got %q, want %q", p.Verified, cleaner.VerifiedZero)
		}
		if !w.hasEvent(lifecycle.ReasonWiped) {
			t.Error("no event reports the wipe")
		}
		if w.hasJob() {
			t.Error("the Job is left")
		}
	})
}

// Each change happens while the task waits in the queue.
func TestWipeIsConfirmed(t *testing.T) {
	const changed = "has changed since it was released"
	for name, test := range map[string]struct {
		change func(*wipe)
		want   string
	}{
		"the PV is retained":     {func(w *wipe) { w.pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain }, changed},
		"the PV is bound again":  {func(w *wipe) { w.pv.Status.Phase = v1.VolumeBound }, changed},
		"another claim had it":   {func(w *wipe) { w.pv.Spec.ClaimRef.UID = "other" }, changed},
		"the PV is recreated":    {func(w *wipe) { w.pv.UID = "other" }, changed},
		"the PV cannot be read":  {func(w *wipe) { w.pv = nil }, "confirm that the PersistentVolume is released"},
		"another PV shares it":   {func(w *wipe) { w.errShared = errors.New("shared") }, "shared"},
		"a pod has the device":   {func(w *wipe) { disktest.PodWithDevice(w.t, w.podsDir, "pod-uid", "other", w.device) }, "pod-uid"},
		"the kubelet has its PV": {func(w *wipe) { testkit.WriteFile(w.t, w.podsDir+"/pod-uid/volumes/kubernetes.io~local-volume/pv", "") }, "pod-uid"},
		"a volume without a PV is shared": {func(w *wipe) {
			w.task.PV = nil
			w.errShared = errors.New("shared")
		}, "shared"},
	} {
		t.Run(name, func(t *testing.T) {
			inProcessAndInJob(t, func(t *testing.T, w *wipe) {
				test.change(w)
				w.wantFailure(test.want)
				w.wantSecret(w.device, true)
				if !w.hasEvent(lifecycle.ReasonFailedDelete) {
					t.Error("no event reports the failure")
				}
			})
		})
	}
}

func TestAnotherDiskIsNotWiped(t *testing.T) {
	inProcessAndInJob(t, func(t *testing.T, w *wipe) {
		other := testenv.LoopDevice(t, deviceSize)
		w.write(other, secret)
		disktest.Link(t, other, w.task.Entry.Path)
		w.task.Entry = inspect(t, w.task.Entry.Path)
		w.wantFailure(diskprobe.ErrReplaced.Error())
		w.wantSecret(other, true)
	})
}

func TestFailedJobIsRemoved(t *testing.T) {
	for name, test := range map[string]struct {
		status batchv1.JobStatus
		want   string
	}{
		"it fails": {
			batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: v1.ConditionTrue, Message: "backoff limit"}}},
			"backoff limit",
		},
		"it succeeds without wiping": {batchv1.JobStatus{Succeeded: 1}, cleaner.ErrNotClean.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWipe(t)
			w.task.Record.Job = jobName
			w.runJob = func(job *batchv1.Job) { job.Status = test.status }
			w.wantFailure(test.want)
			if w.hasJob() {
				t.Error("the Job is left, so the next attempt would start none")
			}
		})
	}
}

// A custom command cannot be verified on a device that looks blank, so all depends on whose Job it is.
func TestJobOfAnEarlierPVProvesNothing(t *testing.T) {
	w := newWipe(t)
	w.task.Record.Job = jobName
	w.task.Record.Class.BlockCleaner = nil
	w.task.Record.Class.BlockCleanerCommand = []string{"/custom"}
	testkit.Must(t, w.client.Tracker().Add(&batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: jobName, Labels: map[string]string{"pvuuid": "earlier"}},
		Status:     batchv1.JobStatus{Succeeded: 1},
	}))
	testkit.Must(t, w.clean(t.Context()).Err)
	w.wantSecret(w.device, false)
}

func TestJobOutlivesTheProvisioner(t *testing.T) {
	w := newWipe(t)
	w.task.Record.Job = jobName
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w.runJob = func(*batchv1.Job) { stop() }
	if result := w.clean(ctx); !errors.Is(result.Err, context.Canceled) {
		t.Errorf("got %v, want %v", result.Err, context.Canceled)
	}
	if !w.hasJob() {
		t.Error("the Job was removed")
	}
}

func TestCleanTimeout(t *testing.T) {
	inProcessAndInJob(t, func(_ *testing.T, w *wipe) {
		testenv.Need(w.t, "sleep")
		w.task.Record.Class = settings.Class{BlockCleanerCommand: []string{"sleep", "3600"}, CleanTimeout: metav1.Duration{Duration: 100 * time.Millisecond}}
		w.runJob = func(*batchv1.Job) {}
		w.wantFailure("cleanTimeout (100ms)")
		if w.hasJob() {
			w.t.Error("the Job continues")
		}
	})
}

func TestVerifyOnlyWritesNothing(t *testing.T) {
	w := newWipe(t)
	w.task.VerifyOnly = true
	w.wantFailure(cleaner.ErrNotClean.Error())
	w.wantSecret(w.device, true)

	w.write(w.device, strings.Repeat("\x00", len(secret)))
	if result := w.clean(t.Context()); result.Proof == nil {
		t.Errorf("a blank device: got %v, want a proof", result.Err)
	}
}

func TestResetRootDeletesNothing(t *testing.T) {
	w := newWipe(t)
	dir := t.TempDir()
	disktest.Tmpfs(t, dir)
	testkit.WriteFile(t, dir+"/secret", secret)
	w.task.Entry = inspect(t, dir)
	w.task.Record.Identity = w.task.Entry.Identity
	if err := w.deleter().ResetRoot(t.Context(), w.task); err == nil {
		t.Error("a mount point with a file counts as empty")
	}
	if _, err := os.Stat(dir + "/secret"); err != nil {
		t.Error(err)
	}
}
