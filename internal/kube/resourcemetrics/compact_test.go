package resourcemetrics_test

import (
	"encoding/hex"
	"errors"
	"math"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	rm "github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
)

const collected = 1_800_000_000_123

func compactSummary() *stats.Summary {
	at := func(offset int64) metav1.Time { return metav1.NewTime(time.UnixMilli(collected + offset)) }
	n := func(value uint64) *uint64 { return &value }
	fs := stats.FsStats{Time: at(-60_000), UsedBytes: n(1), CapacityBytes: n(2), AvailableBytes: n(0), Inodes: n(4)}
	network := &stats.NetworkStats{Time: at(1), InterfaceStats: stats.InterfaceStats{RxBytes: n(5), TxBytes: n(6)}}
	app := stats.ContainerStats{
		Name: "app", StartTime: at(-9000), Rootfs: &fs,
		CPU:    &stats.CPUStats{Time: at(2), UsageCoreNanoSeconds: n(7e9)},
		Memory: &stats.MemoryStats{WorkingSetBytes: n(8), RSSBytes: n(9)},
		Swap:   &stats.SwapStats{SwapUsageBytes: n(0)},
		IO:     &stats.IOStats{PSI: &stats.PSIStats{Some: stats.PSIData{Avg60: 12.34}}},
	}
	web := stats.PodReference{Namespace: "shop", Name: "web", UID: "w"}
	return &stats.Summary{
		Node: stats.NodeStats{CPU: &stats.CPUStats{Time: at(0), UsageCoreNanoSeconds: n(math.MaxInt64 + 11)}, Fs: &fs, Network: network},
		Pods: []stats.PodStats{
			{PodRef: web, StartTime: at(-99_000), Containers: []stats.ContainerStats{{Name: "of-the-previous-pod"}}},
			{
				PodRef: web, StartTime: at(-10_000), Network: network, EphemeralStorage: &fs,
				Containers:  []stats.ContainerStats{{Name: "proxy"}, {Name: "app", StartTime: at(-9500)}, app},
				VolumeStats: []stats.VolumeStats{{Name: "token", FsStats: fs}, {Name: "data", PVCRef: &stats.PVCReference{Name: "orders"}, FsStats: fs}},
			},
			{PodRef: stats.PodReference{Namespace: "shop", Name: "db"}},
		},
	}
}

func decodeCompact(body string) (node rm.Node, pods []rm.Pod, err error) {
	node, err = rm.DecodeCompact(body, 4, func(p *rm.Pod) error {
		pod := *p
		pod.Containers, pod.Volumes = slices.Clone(p.Containers), slices.Clone(p.Volumes)
		pods = append(pods, pod)
		return nil
	})
	return node, pods, err
}

// released is compactSummary as the first release of the form encoded it.
const released = "1402fca0f1c2b13402010b030206070502030100050d0473686f700264620000000000480003776562a19c010302060702231903617070" +
	"d18c011004818cee891a09010a00000000d3090102080570726f7879000016150464617461066f7264657273c1a907050203010005"

func TestCompact(t *testing.T) {
	const no = rm.Absent
	noStall := rm.Stall{Some: no, Full: no}
	noUsage := rm.Usage{CPU: no, WorkingSet: no, Swap: no, RSS: no, CPUStall: noStall, MemoryStall: noStall, IOStall: noStall}
	fs := rm.Filesystem{UsedBytes: 1, CapacityBytes: 2, InodesUsed: no, Inodes: 4, InodesFree: no}
	traffic := rm.Traffic{Time: collected + 1, Rx: 5, Tx: 6}
	wantNode := rm.Node{Failed: true, Usage: noUsage, Traffic: traffic, Filesystem: fs}
	wantNode.Usage.Time, wantNode.Usage.CPU = collected, 10
	wantPods := []rm.Pod{
		{Namespace: "shop", Name: "db", Traffic: rm.Traffic{Rx: no, Tx: no}, EphemeralBytes: no},
		{
			Namespace: "shop", Name: "web", Start: collected - 10_000, Traffic: traffic, EphemeralBytes: 1,
			Containers: []rm.Container{
				{Name: "app", Start: collected - 9000, RootfsBytes: 1, LogsBytes: no, Usage: rm.Usage{
					Time: collected + 2, CPU: 7e9, WorkingSet: 8, RSS: 9, CPUStall: noStall, MemoryStall: noStall, IOStall: rm.Stall{Some: 1234},
				}},
				{Name: "proxy", Usage: noUsage, RootfsBytes: no, LogsBytes: no},
			},
			Volumes: []rm.Volume{{Name: "data", Claim: "orders", Time: collected - 60_000, Filesystem: fs}},
		},
	}
	for i := range wantPods {
		wantPods[i].Activity = rm.Activity{Read: no, Written: no, Periods: no, Throttled: no}
	}
	old, err := hex.DecodeString(released)
	if err != nil {
		t.Fatal(err)
	}
	for name, body := range map[string][]byte{"current": rm.AppendCompact(nil, compactSummary(), nil, true), "released": old} {
		wantPods[1].EphemeralTime = 0
		if name == "current" {
			wantPods[1].EphemeralTime = collected - 60_000
		}
		node, pods, err := decodeCompact(string(body))
		if diff := cmp.Diff([]any{node, pods}, []any{wantNode, wantPods}, cmpopts.EquateEmpty()); diff != "" || err != nil {
			t.Errorf("%s: %v (-got +want):\n%s", name, err, diff)
		}
	}
}

func TestCompactActivity(t *testing.T) {
	want := rm.Activity{Time: collected + 3, Read: 0, Written: 20 << 30, Periods: rm.Absent, Throttled: rm.Absent}
	_, pods, err := decodeCompact(string(rm.AppendCompact(nil, compactSummary(), map[string]rm.Activity{"w": want}, false)))
	if err != nil {
		t.Fatal(err)
	}
	if pods[0].Activity.Time != 0 || pods[1].Activity != want {
		t.Errorf("got %+v and %+v, want none and %+v", pods[0].Activity, pods[1].Activity, want)
	}
}

func TestCompactRecords(t *testing.T) {
	const node = "\x02\x00\x01"
	for name, test := range map[string]struct {
		body string
		want error
	}{
		"no summary":            {string(rm.AppendCompact(nil, nil, nil, true)), nil},
		"fields of the future":  {node + "\x0d\x01n\x01p\x00\x00\x00\x00\x00\x00new", nil},
		"empty":                 {"", rm.ErrMalformed},
		"text":                  {"node_memory_working_set_bytes 1\n", rm.ErrMalformed},
		"cut off":               {node + "\x04\x01n\x01", rm.ErrMalformed},
		"endless number":        {"\x02\x80\x80", rm.ErrMalformed},
		"no namespace":          {node + "\x03\x00\x01p", rm.ErrMalformed},
		"pod listed twice":      {node + "\x04\x01n\x01p\x03\x00\x01p", rm.ErrMalformed},
		"unsorted namespaces":   {node + "\x04\x01n\x01p\x04\x01a\x01p", rm.ErrMalformed},
		"unsorted containers":   {node + "\x0e\x01n\x01p\x00\x00\x00\x06\x02\x01b\x02\x01a", rm.ErrMalformed},
		"more than the maximum": {node + "\x17\x01n\x01p\x00\x00\x00\x0f\x02\x01a\x02\x01b\x02\x01c\x02\x01d\x02\x01e", rm.ErrMalformed},
	} {
		if _, _, err := decodeCompact(test.body); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

func FuzzCompact(f *testing.F) {
	f.Add(string(rm.AppendCompact(nil, compactSummary(), nil, false)))
	f.Fuzz(func(t *testing.T, body string) {
		_, pods, _ := decodeCompact(body)
		for i, p := range pods {
			if i > 0 && (p.Namespace < pods[i-1].Namespace || (p.Namespace == pods[i-1].Namespace && p.Name <= pods[i-1].Name)) {
				t.Errorf("%+v follows %+v", p, pods[i-1])
			}
			for _, c := range p.Containers {
				if c.Name == "" || c.Start < 0 || c.Usage.Time < 0 || min(c.Usage.CPU, c.Usage.WorkingSet, c.RootfsBytes) < rm.Absent {
					t.Errorf("%+v", c)
				}
			}
		}
	})
}

func TestOneClaimUnderManyNames(t *testing.T) {
	summary := compactSummary()
	pod := &summary.Pods[1]
	pod.VolumeStats = nil
	for i := range 1000 {
		pod.VolumeStats = append(pod.VolumeStats, stats.VolumeStats{Name: strconv.Itoa(i), PVCRef: &stats.PVCReference{Name: "data"}})
	}

	got := -1
	_, err := rm.DecodeCompact(string(rm.AppendCompact(nil, summary, nil, false)), 10_000, func(p *rm.Pod) error {
		if p.Name == pod.PodRef.Name {
			got = len(p.Volumes)
		}
		return nil
	})
	if err != nil || got != 1000 {
		t.Errorf("got %d volumes (%v), want 1000", got, err)
	}
}
