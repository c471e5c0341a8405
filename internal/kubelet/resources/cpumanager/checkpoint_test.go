package cpumanager

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/cpuset"
)

// The code of the upstream kubelet 1.37 wrote these checkpoints.
const (
	upstreamV4    = `{"policyName":"static","defaultCpuSet":"0","entries":{"db":{"init":"1","main":"1-2"},"web":{"main":"3"}},"checksum":3264806346,"data":"{\"policyName\":\"static\",\"defaultCpuSet\":\"0\",\"entries\":{\"db\":{\"init\":\"1\",\"main\":\"1-2\"},\"web\":{\"main\":\"3\"}}}","dataChecksum":2099855445}`
	upstreamV2    = `{"policyName":"static","defaultCpuSet":"0","entries":{"db":{"init":"1","main":"1-2"},"web":{"main":"3"}},"checksum":3264806346}`
	upstreamEmpty = `{"policyName":"static","defaultCpuSet":"0-3","checksum":611748604,"data":"{\"policyName\":\"static\",\"defaultCpuSet\":\"0-3\"}","dataChecksum":270902611}`
	upstreamNone  = `{"policyName":"none","defaultCpuSet":"","checksum":1353318690,"data":"{\"policyName\":\"none\",\"defaultCpuSet\":\"\"}","dataChecksum":3028111495}`
)

func TestUpstreamCheckpoints(t *testing.T) {
	assigned := map[types.UID]assignment{"db": {"init": cpuset.New(1), "main": cpuset.New(1, 2)}, "web": {"main": cpuset.New(3)}}
	if got, err := encodeCheckpoint(cpuset.New(0), assigned); err != nil || string(got) != upstreamV4 {
		t.Errorf("got %s, %v\nwant %s", got, err, upstreamV4)
	}
	if got, err := encodeCheckpoint(cpuset.New(0, 1, 2, 3), nil); err != nil || string(got) != upstreamEmpty {
		t.Errorf("got %s, %v\nwant %s", got, err, upstreamEmpty)
	}
	for _, file := range []string{upstreamV4, upstreamV2} {
		policy, got, err := decodeCheckpoint([]byte(file))
		if diff := cmp.Diff(assigned, got, cmp.Comparer(cpuset.CPUSet.Equals)); err != nil || policy != policyStatic || diff != "" {
			t.Errorf("%s: got the policy %q, %v\n%s", file, policy, err, diff)
		}
		if _, _, err := decodeCheckpoint([]byte(strings.ReplaceAll(file, "1-2", "1-3"))); err == nil {
			t.Errorf("%s: an edit was not detected", file)
		}
	}
}

func FuzzDecodeCheckpoint(f *testing.F) {
	for _, file := range []string{upstreamV4, upstreamV2, upstreamEmpty, upstreamNone, "{}"} {
		f.Add([]byte(file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		_, assigned, err := decodeCheckpoint(file)
		if err != nil {
			return
		}
		file, err = encodeCheckpoint(cpuset.New(), assigned)
		if err != nil {
			t.Fatal(err)
		}
		_, again, err := decodeCheckpoint(file)
		if diff := cmp.Diff(assigned, again, cmp.Comparer(cpuset.CPUSet.Equals)); err != nil || diff != "" {
			t.Errorf("round trip: %v\n%s", err, diff)
		}
	})
}
