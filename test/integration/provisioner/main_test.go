//go:build full

package provisionertest

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) {
	if os.Args[0] == asCommand {
		runCommand()
		return
	}
	disktest.Isolate()
	m.Run()
}

func startAsRoot(t *testing.T) *Cluster {
	t.Helper()
	testenv.Need(t, "root", "loop")
	return Start(t)
}

// runAll runs tests in parallel on one cluster.
func runAll(t *testing.T, c *Cluster, tests map[string]func(*testing.T, *Cluster)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, c)
		})
	}
}

func TestProvisioner(t *testing.T) {
	c := startAsRoot(t)

	// It needs the cluster to itself, so the parallel tests start after it.
	t.Run("the API server goes during a wipe", func(t *testing.T) { testOutage(t, c) })
	runAll(t, c, map[string]func(*testing.T, *Cluster){
		"a dead disk":                         testDeadDisk,
		"the check reads the ConfigMap":       testCheckOnHost,
		"two classes":                         testTwoClasses,
		"without waiting for the period":      testAtOnce,
		"stray entries":                       testStrays,
		"classes that do not work yet":        testBrokenClasses,
		"one disk under several names":        testAliases,
		"names that collide":                  testCollision,
		"creation fails":                      testCreateFails,
		"capacity":                            testCapacity,
		"release, wipe, offer":                testTurnaround,
		"a device that cannot discard":        testNoDiscard,
		"a cleaner that fails or hangs":       testFailingCleaner,
		"deletion fails":                      testDeleteFails,
		"bound while being withdrawn":         testPreconditions,
		"deleted by hand":                     testDeletedByHand,
		"deleted by hand during a wipe":       testInterruptedWipe,
		"made available during a wipe":        testAvailableDuringWipe,
		"jobs":                                testJobs,
		"upstream's volumes in every phase":   testAdoption,
		"a node that is recreated or renamed": testNewNode,
		"a disk that moves to another node":   testMovedDisk,
		"device selector":                     testDeviceSelector,
		"directory volumes":                   testDirectories,
		"reload":                              testReload,
		"two provisioners":                    testTwoProvisioners,
		"the command":                         testCommand,
	})
}

const (
	deviceSize = 16 << 20
	secret     = "a tenant's data"
	retain     = `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`
)

func (n *Node) addDevice(entry string) *disktest.Device {
	d := disktest.Loop(n.t, deviceSize)
	n.Link(d.Path, entry)
	return d
}

// secretFile returns the device at path, or a file in the directory there.
func secretFile(path string) string {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return filepath.Join(path, "secret")
	}
	return path
}

// writeSecret writes to the middle of a device, which still appears empty afterwards.
func writeSecret(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(secretFile(path), os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o600)
	testkit.Must(t, err)
	_, err = f.WriteAt([]byte(secret), deviceSize/2)
	testkit.Must(t, errors.Join(err, f.Close()))
}

func wantSecret(t *testing.T, path string, want bool) {
	t.Helper()
	data, err := os.ReadFile(secretFile(path))
	if !errors.Is(err, os.ErrNotExist) {
		testkit.Must(t, err)
	}
	if got := bytes.Contains(data, []byte(secret)); got != want {
		t.Fatalf("%s holds the tenant's data: %v, want %v", path, got, want)
	}
}

// use binds an entry's PV and writes to it.
func use(t *testing.T, n *Node, entry string) *v1.PersistentVolume {
	t.Helper()
	pv := n.Bind(entry)
	writeSecret(t, n.Path(entry))
	return pv
}

// awaitWiped waits for the successor of old, which must hold nothing.
func awaitWiped(t *testing.T, n *Node, entry string, old ...*v1.PersistentVolume) *v1.PersistentVolume {
	t.Helper()
	pv := n.AwaitOffer(entry, old...)
	wantSecret(t, n.Path(entry), false)
	return pv
}

func (n *Node) awaitReady() {
	n.t.Helper()
	n.Await("it is ready", func() bool { return n.Ready() == nil })
}

// awaitRefusal waits for a state in which the entry must have no PV.
func (n *Node) awaitRefusal(entry string, state lifecycle.State, why string) {
	n.t.Helper()
	n.AwaitState(entry, state, why)
	if pv := n.PV(entry); pv != nil {
		n.t.Fatalf("%q is %s, and has the PV %s", entry, state, pv.Name)
	}
}

func (n *Node) awaitCondition(entry, want string) {
	n.t.Helper()
	n.AwaitPV(entry, "has the condition "+want, func(pv *v1.PersistentVolume) bool { return pv.Annotations[localpv.AnnCondition] == want })
}

// awaitMetric waits until the metrics, as text, contain sample.
func (n *Node) awaitMetric(sample string) {
	n.t.Helper()
	n.Await("the metrics have "+sample, func() bool {
		families, err := n.Metrics.Gather()
		testkit.Must(n.t, err)
		var text strings.Builder
		for _, f := range families {
			_, err := expfmt.MetricFamilyToText(&text, f)
			testkit.Must(n.t, err)
		}
		return strings.Contains(text.String(), sample)
	})
}

func (n *Node) wantSame(entry string, want *v1.PersistentVolume) {
	n.t.Helper()
	if got := n.PV(entry); got == nil || got.UID != want.UID || got.DeletionTimestamp != nil {
		n.t.Fatalf("the PV of %q was deleted; now: %v", entry, got)
	}
}

// upstreamPV creates the PV that upstream would create for an entry.
func (n *Node) upstreamPV(entry, size string, edit ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	n.t.Helper()
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name:        localpv.Name(entry, n.Object.Name, n.Class),
			Annotations: map[string]string{"pv.kubernetes.io/provisioned-by": "local-volume-provisioner-" + n.Object.Name + "-" + string(n.Object.UID)},
		},
		Spec: n.upstreamSpec(entry, size),
	}
	for _, e := range edit {
		e(pv)
	}
	pv, err := n.Cluster.Client.CoreV1().PersistentVolumes().Create(n.t.Context(), pv, metav1.CreateOptions{})
	testkit.Must(n.t, err)
	return pv
}

func (n *Node) upstreamSpec(entry, size string) v1.PersistentVolumeSpec {
	return v1.PersistentVolumeSpec{
		Capacity:                      v1.ResourceList{"storage": resource.MustParse(size)},
		PersistentVolumeSource:        v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: n.HostPath(entry)}},
		AccessModes:                   []v1.PersistentVolumeAccessMode{"ReadWriteOnce"},
		PersistentVolumeReclaimPolicy: "Delete",
		StorageClassName:              n.Class,
		VolumeMode:                    new(v1.PersistentVolumeFilesystem),
		NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{
			term("kubernetes.io/hostname", n.Object.Labels["kubernetes.io/hostname"]),
		}}},
	}
}

func term(key, value string) v1.NodeSelectorTerm {
	return v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: key, Operator: "In", Values: []string{value}}}}
}

// A gate is a filesystem cleaner that counts its runs, and waits until it is opened.
type gate struct {
	n   *Node
	dir string
}

func newGate(n *Node) gate {
	g := gate{n, n.t.TempDir()}
	n.SetClass(`fsCleanerCommand: [sh, -c, 'echo >>"$0/runs"; until test -e "$0/open"; do sleep 0.05; done; rm -f "$LOCAL_PV_FILESYSTEM/secret"', "` + g.dir + `"]`)
	return g
}

func (g gate) open() { testkit.Must(g.n.t, os.WriteFile(g.dir+"/open", nil, 0o600)) }

// awaitRuns waits for exactly want runs.
func (g gate) awaitRuns(want int) {
	g.n.t.Helper()
	g.n.Await("the cleaner has started", func() bool {
		runs, _ := os.ReadFile(g.dir + "/runs")
		if len(runs) > want {
			g.n.t.Fatalf("the cleaner ran %d times, want %d", len(runs), want)
		}
		return len(runs) == want
	})
}

func onPVs(r *http.Request, method string) bool {
	return r.Method == method && strings.Contains(r.URL.Path, "/persistentvolumes")
}

func forbidden() (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusForbidden, Body: io.NopCloser(strings.NewReader("not today"))}, nil
}
