package stats

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/expfmt"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// collectOnce returns a collection of w, whose pod is edited first, and its cAdvisor metrics.
func collectOnce(t *testing.T, w *world, edit func(*v1.Pod)) (*Collection, string) {
	t.Helper()
	cfg, pods := w.config(), w.Pods()
	if edit != nil {
		edit(pods[0])
	}
	cfg.Pods = func() []*v1.Pod { return pods }
	c := New(cfg)
	got := c.collect(t.Context())
	if len(c.failures) > 0 {
		t.Fatalf("the collection failed:\n%s", &w.log)
	}
	return got, string(cadvisormetrics.Append(nil, nil, c.groups(got, nil, c.sandboxImages(t.Context(), got.pods))))
}

func wantSeries(t *testing.T, text string, want ...string) {
	t.Helper()
	for _, series := range want {
		if !strings.Contains(text, series) {
			t.Errorf("no series %s", series)
		}
	}
}

const (
	appLabels     = `container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web"`
	sandboxLabels = `container="",id="/pods/podu/sandbox",image="pause:1",name="sandbox",namespace="ns",pod="web"`
	oomSeries     = `container_oom_events_total{container="app",id="/pods/podu/killed",image="app:1",name="killed",namespace="ns",pod="web"} 1`
)

// With gVisor or Kata, a container's usage and its pod's network come from the runtime.
func TestContainerOnAnotherKernel(t *testing.T) {
	w := newWorld()
	w.broken["processes of /pods/podu/new"] = fs.ErrNotExist
	got, text := collectOnce(t, w, nil)
	p := got.Summary.Pods[0]
	app := p.Containers[0]
	wantNumber(t, "the runtime's CPU time", app.CPU.UsageCoreNanoSeconds, 3e9)
	wantNumber(t, "the runtime's working set", app.Memory.WorkingSetBytes, 333)
	wantAbsent(t, "available memory", app.Memory.AvailableBytes)
	wantNumber(t, "the runtime's received bytes", p.Network.RxBytes, 4242)
	if len(p.Network.Interfaces) != 1 {
		t.Errorf("got the interfaces %+v, want one", p.Network.Interfaces)
	}
	wantAbsent(t, "processes", p.ProcessStats)
	wantSeries(t, text, "container_memory_working_set_bytes{"+appLabels+"} 333", "container_network_receive_bytes_total{"+sandboxLabels+`,interface="tap0"} 4242`)
	if strings.Contains(text, "packets") || strings.Contains(text, "container_processes{"+appLabels) {
		t.Errorf("unknown values have series:\n%s", text)
	}
}

// CRI-O runs no pause process, so the sandbox has no cgroup.
func TestPodWithoutPauseProcess(t *testing.T) {
	w := newWorld()
	w.broken["processes of /pods/podu/sandbox"], w.broken["/pods/podu/sandbox"] = fs.ErrNotExist, fs.ErrNotExist
	got, text := collectOnce(t, w, nil)
	if n := got.Summary.Pods[0].Network; n == nil || *n.RxBytes != 1 {
		t.Errorf("network %+v, want that of process 1", n)
	}
	wantSeries(t, text, "container_network_receive_bytes_total{"+sandboxLabels+`,interface="eth0"} 1`)
}

func TestHostNetwork(t *testing.T) {
	got, text := collectOnce(t, newWorld(), func(pod *v1.Pod) { pod.Spec.HostNetwork = true })
	if node, pod := got.Summary.Node.Network.Name, got.Summary.Pods[0].Network.Name; node != "uplink" || pod != "uplink" {
		t.Errorf("default interfaces of node and pod = %q, %q; want that of the default route", node, pod)
	}
	wantSeries(t, text, "container_network_receive_bytes_total{"+sandboxLabels+`,interface="eth0"} 0`)
}

// A finished pod has no stats, which would hide those of the next pod on its claim. An OOM kill is
// still counted.
func TestFinishedPod(t *testing.T) {
	for _, phase := range []v1.PodPhase{v1.PodSucceeded, v1.PodFailed} {
		got, text := collectOnce(t, newWorld(), func(pod *v1.Pod) { pod.Status.Phase = phase })
		if len(got.Summary.Pods) != 0 || strings.Count(text, `pod="web"`) != 1 {
			t.Errorf("%s: pods %+v, series:\n%s", phase, got.Summary.Pods, text)
		}
		wantSeries(t, text, oomSeries)
	}
}

func TestFailedInspectionKeepsStats(t *testing.T) {
	w := newWorld()
	w.broken["inspection"] = errors.New("timed out")
	got, _ := collectOnce(t, w, nil)
	if p := got.Summary.Pods[0]; len(p.Containers) != 1 || p.Network == nil {
		t.Errorf("got %+v, want the last known container and the network", p)
	}
}

// runningPods reports the containers of a world only for some pods.
type runningPods struct {
	*world
	uids []types.UID
}

func (r runningPods) Get(uid types.UID) (*observed.Status, error) {
	if slices.Contains(r.uids, uid) {
		return r.world.Get(uid)
	}
	return &observed.Status{UID: uid}, nil
}

func TestRemovedPod(t *testing.T) {
	for name, test := range map[string]struct {
		removedName string
		running     []types.UID
		want        []string
	}{
		"it still runs":            {"other", []types.UID{"u", "removed"}, []string{"u", "removed"}},
		"it has stopped":           {"other", []types.UID{"u"}, []string{"u"}},
		"its successor is waiting": {"web", []types.UID{"removed"}, []string{"removed"}},
		"its successor runs":       {"web", []types.UID{"u", "removed"}, []string{"u"}},
	} {
		w := newWorld()
		removed := w.Pods()
		removed[0].Name, removed[0].UID = test.removedName, "removed"
		cfg := w.config()
		cfg.Statuses = runningPods{w, test.running}
		cfg.Removed = func() []*v1.Pod { return removed }
		var got []string
		for _, p := range New(cfg).collect(t.Context()).Summary.Pods {
			got = append(got, p.PodRef.UID)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got pods %v, want %v", name, got, test.want)
		}
	}
}

func TestTotalNeedsEmptyDirs(t *testing.T) {
	for name, test := range map[string]struct {
		volume, mount string
		wantTotal     bool
	}{
		"measured":     {"scratch", "scratch", true},
		"not measured": {"new", "new", false},
		"unused":       {"new", "other", true},
	} {
		got, _ := collectOnce(t, newWorld(), func(pod *v1.Pod) {
			pod.Spec.Volumes = []v1.Volume{{Name: test.volume, VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}}}
			pod.Spec.Containers = []v1.Container{{Name: "app", VolumeMounts: []v1.VolumeMount{{Name: test.mount}}}}
		})
		if total := got.Summary.Pods[0].EphemeralStorage; (total != nil) != test.wantTotal {
			t.Errorf("%s: got the total %+v", name, total)
		}
	}
}

func TestOtherFilesCount(t *testing.T) {
	w := newWorld()
	w.other = ephemeral.Usage{
		Time:    time.Now(),
		Files:   []ephemeral.File{{Name: "/etc/hosts", Amount: ephemeral.Amount{Bytes: 1000, Inodes: 1}}},
		Deleted: []ephemeral.DeletedFile{{Volume: "scratch", Bytes: 20_000}, {ContainerID: "new", Bytes: 300_000}},
	}
	got, _ := collectOnce(t, w, nil)
	p := got.Summary.Pods[0]
	used := [3]uint64{*p.VolumeStats[0].UsedBytes, *p.Containers[0].Rootfs.UsedBytes, *p.EphemeralStorage.UsedBytes}
	if want := [3]uint64{20_100, 300_010, 321_131}; used != want {
		t.Errorf("volume, layer and total = %v, want %v", used, want)
	}
}

// volumesOf provides fixed measurements, by pod name.
type volumesOf map[string][]podvolumes.Measurement

func (v volumesOf) Volumes(pod *v1.Pod) []podvolumes.Measurement { return v[pod.Name] }

func TestClaimHasNewestStats(t *testing.T) {
	w := newWorld()
	cfg, measured := w.config(), volumesOf{}
	var pods []*v1.Pod
	for _, at := range []uint64{2, 3, 1} {
		pod := w.Pods()[0]
		pod.Name = fmt.Sprint("p", at)
		pods = append(pods, pod)
		measured[pod.Name] = []podvolumes.Measurement{{Name: "v", Claim: "data", Time: time.Unix(int64(at), 0), Usage: podvolumes.Usage{UsedBytes: &at}}}
	}
	cfg.Pods, cfg.Volumes = func() []*v1.Pod { return pods }, measured
	c := New(cfg)
	c.last.Store(c.collect(t.Context()))
	const want = `# HELP kubelet_volume_stats_used_bytes Used bytes in the volume
# TYPE kubelet_volume_stats_used_bytes gauge
kubelet_volume_stats_used_bytes{namespace="ns",persistentvolumeclaim="data"} 3
`
	if err := testutil.CollectAndCompare(series{c}, strings.NewReader(want), "kubelet_volume_stats_used_bytes"); err != nil {
		t.Error(err)
	}
}

func TestVolumeHasTheTimeOfItsWalk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		walked := time.Now().Add(-10 * time.Minute)
		cfg := w.config()
		cfg.Volumes = volumesOf{w.Pods()[0].Name: {{Name: "v", Time: time.Now(), Usage: podvolumes.Usage{Walked: walked}}}}
		c := New(cfg)
		collection := c.collect(t.Context())
		c.last.Store(collection)

		if got := collection.Summary.Pods[0].VolumeStats[0].Time.Time; !got.Equal(walked) {
			t.Errorf("the Summary has the time %v, want %v", got, walked)
		}
		age, err := testutil.CollectAndFormat(series{c}, expfmt.TypeTextPlain, "holdfast_volume_age_seconds")
		if err != nil || !strings.HasSuffix(string(age), "} 600\n") {
			t.Errorf("got %s, %v; want an age of 600 s", age, err)
		}
	})
}

// Failing pods that come and go leave neither series nor state behind.
func TestErrorsAreBounded(t *testing.T) {
	w := newWorld()
	w.broken["logs"] = errors.New("broken")
	cfg, pods := w.config(), w.Pods()
	cfg.Pods, cfg.Metrics = func() []*v1.Pod { return pods }, prometheus.NewPedanticRegistry()
	c := New(cfg)
	for i := range 20 {
		pods[0].Name = fmt.Sprint("job-", i)
		c.collect(t.Context())
	}
	if n := testutil.CollectAndCount(c.errors); n != 1 || len(c.lastErrors)+len(c.failures) > 2 {
		t.Errorf("%d series, errors %v", n, c.lastErrors)
	}
}
