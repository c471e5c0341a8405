package eviction

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// largeDisks is a host whose disks are measured in units of 10 MiB instead of bytes.
type largeDisks struct{ *host }

const diskUnit = 10 << 20

func (h largeDisks) Filesystem(path string) (stats.FsStats, uint64, error) {
	fs, device, err := h.host.Filesystem(path)
	fs.AvailableBytes, fs.UsedBytes = new(*fs.AvailableBytes*diskUnit), new(*fs.UsedBytes*diskUnit)
	return fs, device, err
}

func TestBlocking(t *testing.T) {
	for _, test := range []struct {
		name       string
		singleNode bool
		others     int64 // of 1000 units
		pod        uint64
		want       string
	}{
		{"other data on a cluster's node", false, 920, 1, "[DiskPressure]"},
		{"other data on a single node", true, 920, 1, "[]"},
		{"other data leaves no space", true, 995, 1, "[DiskPressure]"},
		{"a large pod on a single node", true, 920, 30 * diskUnit, "[]"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("a", volume(test.pod, 1)))
				disks := newHost() // the pod's usage is not in units
				disks.others = test.others
				policy, err := Parse(hard("nodefs.available", "10%"))
				if err != nil {
					t.Fatal(err)
				}
				h.slow = time.Minute
				m := New(Config{
					Policy: policy, SingleNode: test.singleNode, Dir: nodeDir, Machine: largeDisks{disks},
					Runtime: h, Cgroups: h, Logs: h, Volumes: h, Files: otherFiles{h}, Workers: h, Statuses: h,
					RunningContainers: func(types.UID) []string { return []string{"c"} },
					Images:            h.removeImages, Containers: h.removeContainers, Changed: func() {},
					Recorder: &record.FakeRecorder{}, Node: &v1.ObjectReference{},
					Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
				})
				testkit.Run(t, m.Run)
				time.Sleep(15 * time.Second)
				if got := fmt.Sprint(m.Conditions()); got != "[DiskPressure]" {
					t.Errorf("Conditions() = %s, want DiskPressure", got)
				}
				if got := fmt.Sprint(m.Blocking()); got != test.want {
					t.Errorf("Blocking() = %s, want %s", got, test.want)
				}
				if p := m.Problems(); len(p) != 1 || p[0].IsError() != (test.want != "[]") || !strings.Contains(string(p[0].Hint), nodeDir) {
					t.Errorf("Problems() = %+v, want one that names the directory and is an error only if pods are blocked", p)
				}

				disks.do(func() { disks.others = 0 })
				time.Sleep(2 * DefaultTransitionPeriod)
				if got := m.Blocking(); len(got) > 0 {
					t.Errorf("after space was freed, Blocking() = %s", got)
				}
			})
		})
	}
}
