package rules

import (
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

const mi = 1 << 20

// sizes returns the fields of a volume's usage, given in MiB.
func sizes(used, available, capacity int64) string {
	return fmt.Sprintf("usedBytes: %d, availableBytes: %d, capacityBytes: %d", used*mi, available*mi, capacity*mi)
}

func TestClaimUsage(t *testing.T) {
	filling := func(left string) string { return ", growth: {window: 15m, timeUntilFull: " + left + "}" }
	for name, tc := range map[string]struct {
		usage      string
		unenforced bool
		want       string
	}{
		"half full":   {usage: sizes(50, 50, 100)},
		"nearly full": {usage: sizes(95, 5, 100), want: "warning VolumeFull: the volume is 95% full: 95Mi of 100Mi"},
		"full":        {usage: sizes(95, 0, 100), want: "error VolumeFull: the volume is full: 95Mi of 100Mi"},
		"few inodes": {
			usage: sizes(1, 99, 100) + ", inodes: 100, inodesUsed: 93, inodesFree: 7", want: "warning VolumeFull: the volume has used 93% of its inodes, with 93 files",
		},
		"no inodes": {
			usage: sizes(1, 99, 100) + ", inodes: 100, inodesUsed: 100, inodesFree: 0", want: "error VolumeFull: the volume is full: no inodes are left, with 100 files",
		},
		"above its size": {
			usage: sizes(293, 0, 100), want: "warning VolumeOverSize: the volume contains 293Mi, more than its size of 100Mi, which nothing enforces",
		},
		"just above its size": {
			usage: "usedBytes: 104861696, availableBytes: 0, capacityBytes: 104857600", unenforced: true,
			want: "warning VolumeOverSize: the volume contains slightly more than its size of 100Mi, which nothing enforces",
		},
		"above its size, for another kubelet": {
			usage: sizes(293, 4000, 4900) + ", limitedBy: node", want: "warning VolumeOverSize: the volume contains 293Mi, more than its size of 100Mi, which nothing enforces",
		},
		"at a size that nothing enforces": {usage: sizes(100, 0, 100), unenforced: true, want: "warning VolumeFull: the volume is full: 100Mi of 100Mi"},
		"a disk larger than its volume":   {usage: sizes(101, 99, 200)},
		"filling":                         {usage: sizes(10, 90, 100) + filling("3h"), want: "warning VolumeFilling: the volume will be full in 3h"},
		"a large copy":                    {usage: sizes(10, 90, 100) + filling("20h")},
		"half full and filling":           {usage: sizes(60, 40, 100) + filling("20h"), want: "warning VolumeFilling: the volume will be full in 20h"},
		"the node's disk is full":         {usage: sizes(1, 0, 100) + ", limitedBy: node"},
		"its pool is nearly full": {
			usage: sizes(1, 5, 100) + ", limitedBy: filesystem", want: "warning VolumeFull: the filesystem that the volume shares has only 5.0Mi left",
		},
		"a network share":      {usage: sizes(500, 400, 900)},
		"a full network share": {usage: sizes(900, 0, 900), want: "error VolumeFull: the volume is full: 900Mi of 900Mi"},
		"a block device":       {usage: "capacityBytes: 1"},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, object("v1", "PersistentVolumeClaim", "data", "", "status: {phase: Bound, capacity: {storage: 100Mi}}"))
			in.Volumes = []v1alpha1.VolumeMetrics{*decode[v1alpha1.VolumeMetrics](t, "{metadata: {namespace: ns, name: data}, "+tc.usage+"}")}
			if tc.unenforced {
				in.Unenforced = sets.New(workloads.Claim("ns", "data"))
			}
			expect(t, in, withObject(tc.want, "PersistentVolumeClaim ns/data"))
		})
	}
}

func TestFullClaimIsEnlargedOnlyIfThatHelps(t *testing.T) {
	for capacity, want := range map[int64]bool{20: false, 93: true, 100: true, 900: false} {
		usage := decode[v1alpha1.VolumeUsage](t, "{"+sizes(capacity, 0, capacity)+"}")
		e := evaluation{Input: input(t)}
		p, _ := e.claimShortage(workloads.Claim("ns", "data"), usage, 100*mi)
		if got := strings.Contains(string(p.Hint), "enlarge the claim"); got != want {
			t.Errorf("a claim of 100Mi on a filesystem of %dMi has the remedy %q", capacity, p.Hint)
		}
	}
}

func TestSharedFilesystemIsOneProblemPerNamespace(t *testing.T) {
	in := input(t)
	for _, claim := range []string{"ns, name: a", "ns, name: b", "other, name: c"} {
		text := "{metadata: {namespace: " + claim + "}, " + sizes(1, 0, 100) + ", limitedBy: filesystem, mounts: [{nodeName: n1}]}"
		in.Volumes = append(in.Volumes, *decode[v1alpha1.VolumeMetrics](t, text))
	}
	expect(t, in,
		"error VolumeFull PersistentVolumeClaim ns/a: the filesystem that the volume shares has only 0 left",
		"error VolumeFull PersistentVolumeClaim other/c: the filesystem that the volume shares has only 0 left")
}

func TestPodUsage(t *testing.T) {
	memory := func(workingSet, rss int64) string {
		return fmt.Sprintf("containers: [{name: c, memory: {workingSetBytes: %d, availableBytes: %d, rssBytes: %d}}]", workingSet*mi, (100-workingSet)*mi, rss*mi)
	}
	for name, tc := range map[string]struct{ stats, want string }{
		"memory near its limit": {memory(96, 95), "warning MemoryNearLimit: container c uses 95% of its memory limit of 100Mi"},
		"page cache":            {memory(99, 20), ""},
		"a full emptyDir":       {"volume: [{name: cache, " + sizes(19, 1, 20) + "}]", "warning VolumeFull: emptyDir cache is 95% full: 19Mi of 20Mi"},
		"without a size":        {"volume: [{name: scratch, " + sizes(99, 1, 100) + "}]", ""},
		"read-only":             {"volume: [{name: image, " + sizes(100, 0, 100) + "}]", ""},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, object("v1", "Pod", "p", "",
				"spec: {volumes: [{name: cache, emptyDir: {sizeLimit: 20Mi}}, {name: scratch, emptyDir: {}}, {name: image, image: {}}]}, status: {"+ready+"}"))
			in.Usage = []NodeUsage{{Summary: decode[statsapi.Summary](t, "pods: [{podRef: {namespace: ns, name: p}, "+tc.stats+"}]")}}
			expect(t, in, withObject(tc.want, "Pod ns/p"))
		})
	}
}

func TestFullHostPath(t *testing.T) {
	for name, tc := range map[string]struct{ usage, mount, want string }{
		"full":            {usage: sizes(10, 0, 100), want: "error VolumeFull: the disk of hostPath /srv/db is full: 100Mi of 100Mi"},
		"nearly full":     {usage: sizes(95, 5, 100)},
		"read-only":       {usage: sizes(100, 0, 100), mount: "readOnly: true"},
		"the node's disk": {usage: sizes(10, 0, 1000)},
	} {
		t.Run(name, func(t *testing.T) {
			spec := "volumes: [{name: v, hostPath: {path: /srv/db}}], containers: [{name: c, volumeMounts: [{name: v, mountPath: /data, " + tc.mount + "}]}]"
			in := input(t, object("v1", "Pod", "p", "", "spec: {"+spec+"}, status: {"+ready+"}"))
			summary := "{node: {fs: {" + sizes(100, 900, 1000) + "}}, pods: [{podRef: {namespace: ns, name: p}, volume: [{name: v, " + tc.usage + "}]}]}"
			in.Usage = []NodeUsage{{Summary: decode[statsapi.Summary](t, summary)}}
			expect(t, in, withObject(tc.want, "Pod ns/p"))
		})
	}
}

// An idle node is scraped once a minute, so the forecast may be older than the Summary.
func TestFreedDiskHasNoForecast(t *testing.T) {
	in := input(t)
	in.Usage = []NodeUsage{{
		Summary: decode[statsapi.Summary](t, "node: {nodeName: n1, fs: {"+sizes(100, 900, 1000)+"}}"),
		Growth:  &v1alpha1.Growth{TimeUntilFull: &metav1.Duration{}},
		Hard:    map[string]string{"nodefs.available": "10%"},
	}}
	expect(t, in, withObject("", "Node n1"))
}

func TestNodeDisk(t *testing.T) {
	defaults := map[string]string{"nodefs.available": "10%", "imagefs.available": "15%", "nodefs.inodesFree": "5%"}
	for name, tc := range map[string]struct {
		node       string
		thresholds map[string]string
		untilFull  time.Duration
		want       string
	}{
		"far from it": {node: "fs: {" + sizes(700, 300, 1000) + "}", thresholds: defaults},
		"near the threshold of images": {
			node: "fs: {" + sizes(820, 180, 1000) + "}", thresholds: defaults, want: "warning NodeDiskFilling: the disk is 82% full, and disk pressure begins after 30Mi more",
		},
		"images are elsewhere":    {node: "fs: {" + sizes(820, 180, 1000) + "}, runtime: {imageFs: {capacityBytes: 1}}", thresholds: defaults},
		"the kubelet reports now": {node: "fs: {" + sizes(870, 130, 1000) + "}", thresholds: defaults},
		"the time until the threshold, not until full": {
			node: "fs: {" + sizes(700, 300, 1000) + "}", thresholds: defaults, untilFull: 30 * time.Hour,
			want: "warning NodeDiskFilling: the disk is 70% full, and at its rate of growth disk pressure begins in 15h",
		},
		"inodes": {
			node: "fs: {" + sizes(100, 900, 1000) + ", inodes: 1000, inodesUsed: 920, inodesFree: 80}", thresholds: defaults,
			want: "warning NodeDiskFilling: the disk has used 92% of its inodes, and disk pressure begins after 30 more files",
		},
		"without thresholds": {node: "fs: {" + sizes(1000, 0, 1000) + "}", want: "error NodeDiskFilling: the disk is full: 1000Mi of 1000Mi"},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t)
			in.Usage = []NodeUsage{{Summary: decode[statsapi.Summary](t, "node: {nodeName: n1, "+tc.node+"}"), Hard: tc.thresholds}}
			if tc.untilFull > 0 {
				in.Usage[0].Growth = &v1alpha1.Growth{TimeUntilFull: &metav1.Duration{Duration: tc.untilFull}}
			}
			expect(t, in, withObject(tc.want, "Node n1"))
		})
	}
}
