package dra

import (
	"bytes"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// upstreamCheckpoint returns a file that the checkpoint code of Kubernetes v1.37.2 wrote.
func upstreamCheckpoint(t testing.TB) []byte {
	t.Helper()
	content, err := os.ReadFile("testdata/dra_manager_state")
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestCheckpointIsUpstreams(t *testing.T) {
	upstream := upstreamCheckpoint(t)
	got, err := decode(upstream)
	if err != nil {
		t.Fatal(err)
	}
	want := []record{{
		ClaimUID: "gpus-uid", ClaimName: "gpus", Namespace: "default", PodUIDs: sets.New[types.UID]("a", "b"),
		DriverState: map[string]driverState{"gpu.example.com": {Devices: []device{
			{PoolName: "n1", DeviceName: "gpu-0", ShareID: new("share-1"), RequestNames: []string{"first"}, CDIDeviceIDs: []string{"gpu.example.com/device=0"}},
			{PoolName: "n1", DeviceName: "gpu-1"},
		}}},
	}, {
		ClaimUID: "nic-uid", ClaimName: "nic", Namespace: "default", PodUIDs: sets.New[types.UID]("c"),
		DriverState: map[string]driverState{"nic.example.com": {}},
	}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("records (-want +got):\n%s", diff)
	}
	if written, err := encode(want); err != nil || !bytes.Equal(written, upstream) {
		t.Errorf("encoded as %s, %v\nwant %s", written, err, upstream)
	}
	if _, err := decode(bytes.Replace(upstream, []byte("gpu-0"), []byte("gpu-9"), 1)); err == nil {
		t.Error("a changed file passed the checksum")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(upstreamCheckpoint(f))
	f.Add([]byte(`{"Data":"","Checksum":0}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		records, err := decode(content)
		if err != nil || len(records) == 0 {
			return
		}
		encoded, err := encode(records)
		if err != nil {
			t.Fatal(err)
		}
		again, err := decode(encoded)
		if diff := cmp.Diff(records, again, cmpopts.EquateEmpty()); err != nil || diff != "" {
			t.Errorf("round trip: %v (-want +got):\n%s", err, diff)
		}
	})
}
