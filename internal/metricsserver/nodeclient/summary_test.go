package nodeclient

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// distinctSummary has a different value in each member that is read, and members that must not be mistaken for
// them.
const distinctSummary = `{
"node": {
	"systemContainers": [{"name": "pods", "memory": {"rssBytes": 99}}],
	"cpu": {"psi": {"some": {"avg10": 99, "avg60": 0.01}, "full": {"avg60": 0.02}}},
	"memory": {"rssBytes": 3, "psi": null},
	"io": {"psi": {"some": {"avg60": 0.04}}},
	"network": {"time": "1970-01-01T00:00:05Z", "rxBytes": 6, "txBytes": 7, "interfaces": [{"rxBytes": 99}]},
	"fs": {"usedBytes": 8, "capacityBytes": null, "inodes": 18446744073709551615}
},
"pods": [{
	"podRef": {"namespace": "n", "name": "p", "uid": "u"},
	"startTime": "1970-01-01T00:00:09Z",
	"memory": {"rssBytes": 99},
	"containers": [{"name": "c", "memory": {"rssBytes": 10, "psi": {"full": {"avg60": 0.11}}}, "rootfs": {"usedBytes": 12}, "logs": {"usedBytes": 100}}],
	"network": {"time": "1970-01-01T00:00:13Z", "rxBytes": 14, "txBytes": 15},
	"ephemeral-storage": {"time": "1970-01-01T00:00:16Z", "usedBytes": 17},
	"volume": [{"name": "token", "usedBytes": 99}, {
		"time": "1970-01-01T01:00:18+01:00", "name": "v", "pvcRef": {"name": "claim", "namespace": "n"},
		"usedBytes": 19, "capacityBytes": 20, "availableBytes": 21, "inodesUsed": 22, "inodes": 23, "inodesFree": 24
	}]
}, {
	"podRef": {"namespace": "n", "name": "q"}, "startTime": null, "containers": [{"name": "c"}], "volume": null
}]}`

func TestSummaryMembers(t *testing.T) {
	now := time.Now()
	disk, report, err := readSummaryDetails(strings.NewReader(distinctSummary), now)
	check(t, err)

	wantDisk := &store.Disk{Received: now, Node: unknownFilesystem(), Pods: []store.PodDisk{
		{
			Namespace: "n", Name: "p", EphemeralBytes: 17, EphemeralTime: 16_000,
			Containers: []store.ContainerDisk{{Name: "c", EphemeralBytes: 112}},
			Volumes: []store.Volume{{
				Name: "v", Claim: "claim", Timestamp: time.Unix(18, 0),
				Filesystem: store.Filesystem{UsedBytes: 19, CapacityBytes: 20, AvailableBytes: 21, InodesUsed: 22, Inodes: 23, InodesFree: 24},
			}},
		},
		{Namespace: "n", Name: "q", EphemeralBytes: store.Unknown},
	}}
	wantDisk.Node.UsedBytes = 8
	if diff := cmp.Diff(disk, wantDisk); diff != "" {
		t.Errorf("storage (-got +want):\n%s", diff)
	}

	nodeDetail := store.Detail{RSS: 3, Pressure: store.Pressure{CPU: store.Stall{Some: 1, Full: 2, Known: true}, IO: store.Stall{Some: 4, Known: true}}}
	containerDetail := store.Detail{RSS: 10, Pressure: store.Pressure{Memory: store.Stall{Full: 11, Known: true}}}
	wantReport := &store.Report{
		Detailed: true, Node: store.Sample{Detail: nodeDetail}, Traffic: store.Traffic{Time: 5000, Rx: 6, Tx: 7},
		Pods: []store.PodCounters{
			{Namespace: "n", Name: "p", Traffic: store.Traffic{Time: 13_000, Start: 9000, Rx: 14, Tx: 15}},
			{Namespace: "n", Name: "q"},
		},
		Containers: []store.ContainerSample{
			{ContainerRef: store.ContainerRef{Namespace: "n", Pod: "p", Name: "c"}, Sample: store.Sample{Detail: containerDetail}},
			{ContainerRef: store.ContainerRef{Namespace: "n", Pod: "q", Name: "c"}},
		},
	}
	if diff := cmp.Diff(report, wantReport); diff != "" {
		t.Errorf("details (-got +want):\n%s", diff)
	}
}

func TestTruncatedSummary(t *testing.T) {
	for size := 1; size < len(distinctSummary); size++ {
		_, _, err := readSummaryDetails(strings.NewReader(distinctSummary[:size]), time.Now())
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("got %v for:\n%s", err, distinctSummary[:size])
		}
	}
}

func TestInvalidSummary(t *testing.T) {
	for body, want := range map[string]v1alpha1.Reason{
		" \n":                                    v1alpha1.EmptyBody,
		"<html>":                                 v1alpha1.BrokenBody,
		"null\n":                                 v1alpha1.BrokenBody,
		`{node: {}}`:                             v1alpha1.BrokenBody,
		`{"other": }}`:                           v1alpha1.BrokenBody,
		`{"pods": {}}`:                           v1alpha1.BrokenBody,
		`{"pods": [1]}`:                          v1alpha1.BrokenBody,
		`{"pods": [{"startTime": "today"}]}`:     v1alpha1.BrokenBody,
		`{"pods": [{"podRef": {"name": "\q"}}]}`: v1alpha1.BrokenBody,
		`{"node": {"fs": {"usedBytes": -1}}}`:    v1alpha1.BrokenBody,
		`{"node": {"fs": {"usedBytes": "1"}}}`:   v1alpha1.BrokenBody,
		`{"other": ` + strings.Repeat("[", 2*maxObjectBytes): v1alpha1.BodyTooLarge,
	} {
		_, _, err := readSummaryDetails(strings.NewReader(body), time.Now())
		if err == nil || explain("", err).Reason != want {
			t.Errorf("%.50s: got %v, want %s", body, err, want)
		}
	}
}

func TestUnmeasuredVolumeValuesAreUnknown(t *testing.T) {
	const unknown = store.Unknown
	for name, test := range map[string]struct{ written, want store.Filesystem }{
		"a raw block volume": {
			store.Filesystem{CapacityBytes: 10},
			store.Filesystem{UsedBytes: unknown, CapacityBytes: 10, AvailableBytes: unknown, InodesUsed: unknown, Inodes: unknown, InodesFree: unknown},
		},
		"a driver that reports nothing": {store.Filesystem{}, unknownFilesystem()},
		"a driver that reports no inodes": {
			store.Filesystem{CapacityBytes: 10, AvailableBytes: 10},
			store.Filesystem{CapacityBytes: 10, AvailableBytes: 10, InodesUsed: unknown, Inodes: unknown, InodesFree: unknown},
		},
		"a full filesystem": {
			store.Filesystem{UsedBytes: 10, CapacityBytes: 10, InodesUsed: 5, Inodes: 5},
			store.Filesystem{UsedBytes: 10, CapacityBytes: 10, InodesUsed: 5, Inodes: 5},
		},
	} {
		w := test.written
		summary := fmt.Sprintf(`{"pods": [{"podRef": {"namespace": "n", "name": "p"}, "volume": [{"name": "v", "pvcRef": {"name": "c"},
			"usedBytes": %d, "capacityBytes": %d, "availableBytes": %d, "inodesUsed": %d, "inodes": %d, "inodesFree": %d}]}]}`,
			w.UsedBytes, w.CapacityBytes, w.AvailableBytes, w.InodesUsed, w.Inodes, w.InodesFree)
		disk, _, err := readSummaryDetails(strings.NewReader(summary), time.Now())
		check(t, err)
		if diff := cmp.Diff(disk.Pods[0].Volumes[0].Filesystem, test.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", name, diff)
		}
	}
}

func TestNetworkWithoutEth0(t *testing.T) {
	// The interface at index i has received 10^i bytes, and sent twice as many.
	for names, wantRx := range map[string]int64{
		"cni0 ens5 flannel.1 cali1a2b": 10,
		"bond0 eno1 eno2 eno1.100 br0": 110,
		"wlp3s0 tunl0":                 1,
		"uplink":                       1,
		"uplink cni0":                  0,
		"":                             0,
	} {
		var interfaces []string
		rx := 1
		for name := range strings.FieldsSeq(names) {
			interfaces = append(interfaces, fmt.Sprintf(`{"name": %q, "rxBytes": %d, "txBytes": %d}`, name, rx, 2*rx))
			rx *= 10
		}
		network := `"network": {"time": "1970-01-01T00:00:05Z", "name": "", "interfaces": [` + strings.Join(interfaces, ",") + `]}`
		summary := `{"node": {` + network + `}, "pods": [{"podRef": {"namespace": "n", "name": "host-network"}, ` + network + `}]}`
		_, report, err := readSummaryDetails(strings.NewReader(summary), time.Now())
		check(t, err)

		var want store.Traffic
		if wantRx > 0 {
			want = store.Traffic{Time: 5000, Rx: wantRx, Tx: 2 * wantRx}
		}
		if report.Traffic != want || report.Pods[0].Traffic != want {
			t.Errorf("%q: got %+v for the node and %+v for the pod, want %+v", names, report.Traffic, report.Pods[0].Traffic, want)
		}
	}
}
