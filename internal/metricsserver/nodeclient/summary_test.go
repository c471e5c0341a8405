package nodeclient

import (
	"errors"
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
