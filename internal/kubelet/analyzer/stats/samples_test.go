package stats

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// A sample without a time would be served as of 1970, and a rate from it would be nearly zero.
func TestTimeOfRuntimeSample(t *testing.T) {
	for name, test := range map[string]struct{ cpu, memory, want int64 }{
		"is that of the CPU usage":    {cpu: 1e9, memory: 2e9, want: 1e9},
		"or else of the memory usage": {memory: 2e9, want: 2e9},
		"is required":                 {},
		"is not negative":             {cpu: -1, memory: -1},
	} {
		var got int64
		r := readingOf(&runtimeapi.ContainerStats{
			Cpu:    &runtimeapi.CpuUsage{Timestamp: test.cpu, UsageCoreNanoSeconds: &runtimeapi.UInt64Value{Value: 1}},
			Memory: &runtimeapi.MemoryUsage{Timestamp: test.memory, WorkingSetBytes: &runtimeapi.UInt64Value{Value: 1}},
		})
		if r != nil {
			got = r.Time.UnixNano()
		}
		if got != test.want || (r == nil) != (test.want == 0) {
			t.Errorf("%s: got %+v, want the time %d", name, r, test.want)
		}
	}
}

// containerd reports a layer with the time 0 until it has measured that layer.
func TestLayerThatTheRuntimeHasNotMeasured(t *testing.T) {
	for _, layer := range []*runtimeapi.FilesystemUsage{nil, {UsedBytes: &runtimeapi.UInt64Value{}}, {Timestamp: 1e9}} {
		if got, ok := layerOf(&runtimeapi.ContainerStats{WritableLayer: layer}); ok {
			t.Errorf("%v: got %+v, want no usage", layer, got)
		}
	}
}

func TestMemoryLimitOfRuntimeSample(t *testing.T) {
	for available, want := range map[uint64]cgroupfs.Value{0: {}, 30: {N: 100, Known: true}} {
		memory := &runtimeapi.MemoryUsage{Timestamp: 1, WorkingSetBytes: &runtimeapi.UInt64Value{Value: 70}, AvailableBytes: &runtimeapi.UInt64Value{Value: available}}
		if got := readingOf(&runtimeapi.ContainerStats{Memory: memory}).MemoryLimit; got != want {
			t.Errorf("with %d bytes available: got %+v, want %+v", available, got, want)
		}
	}
}

func TestUnknownValuesAreAbsent(t *testing.T) {
	r := &cgroupfs.Reading{Time: time.Now()}
	wantAbsent(t, "CPU", new(Collector).cpuStats("/", r, nil))
	wantAbsent(t, "memory", memoryStats(r))
	wantAbsent(t, "swap", swapStats(r))
	wantAbsent(t, "I/O", ioStats(r))
	var sum storage
	sum.add(&statsapi.FsStats{})
	if got := sum.stats(nil); got != nil {
		t.Errorf("got %+v as the sum of unknown values", got)
	}
}

func TestSwapAndPressure(t *testing.T) {
	r := &cgroupfs.Reading{
		Swap:       cgroupfs.Value{N: 30, Known: true},
		IOPressure: cgroupfs.Pressure{Known: true, Some: cgroupfs.PressureStats{Avg10: 1, Avg60: 2, Avg300: 3, Total: 4}, Full: cgroupfs.PressureStats{Total: 5}},
	}
	for limit, want := range map[uint64]uint64{100: 70, 20: 0} { // A limit can be lowered below the usage.
		r.SwapLimit = cgroupfs.Value{N: limit, Known: true}
		if got := *swapStats(r).SwapAvailableBytes; got != want {
			t.Errorf("with the limit %d: got %d bytes of swap available, want %d", limit, got, want)
		}
	}
	want := &statsapi.PSIStats{Some: statsapi.PSIData{Avg10: 1, Avg60: 2, Avg300: 3, Total: 4}, Full: statsapi.PSIData{Total: 5}}
	if diff := cmp.Diff(ioStats(r).PSI, want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
}

// walkedLayers has the same usage for every container.
type walkedLayers struct {
	layers
	at time.Time
}

func (l walkedLayers) Layer(string) (statsapi.FsStats, bool) {
	return statsapi.FsStats{Time: metav1.NewTime(l.at), UsedBytes: new(uint64(70))}, true
}

func TestLayerOfAnExitedContainer(t *testing.T) {
	exit := time.Unix(1000, 0)
	status := &observed.Status{Containers: []observed.ContainerStatus{{State: observed.Running}, {State: observed.Exited, FinishedAt: exit}}}
	for walked, isFinal := range map[time.Time]bool{exit.Add(-time.Second): false, exit.Add(time.Second): true} {
		c := &Collector{cfg: Config{Layers: walkedLayers{at: walked}}}
		var sum storage
		c.addExitedLayers(&sum, status)
		if sum.bytes != 70 || sum.oldest.After(walked) != isFinal {
			t.Errorf("walked at %v: got %+v; want 70 bytes, which count as current: %t", walked, sum, isFinal)
		}
	}
}
