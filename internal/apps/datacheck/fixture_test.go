package datacheck

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const claimSpec = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}"

// runs returns the workload "[KIND ][NAMESPACE/]NAME" with one container. Each mount is PATH=SOURCE[,FIELD], and
// the source is one of emptyDir, config, claim:NAME, template:NAME, host:DIR and nfs:DIR.
func runs(id, image string, mounts ...string) string {
	kind, name, hasKind := strings.Cut(id, " ")
	if !hasKind {
		kind, name = "Deployment", id
	}
	namespace, name := filepath.Split(name)

	var uses, volumes, templates string
	for i, m := range mounts {
		path, source, _ := strings.Cut(m, "=")
		source, field, _ := strings.Cut(source, ",")
		source, arg, _ := strings.Cut(source, ":")
		volume := fmt.Sprint("v", i)
		if source == "template" {
			volume = arg
			templates += fmt.Sprintf("{metadata: {name: %s}, spec: {%s}},", arg, claimSpec)
		} else {
			volumes += fmt.Sprintf("{name: %s, %s},", volume, map[string]string{
				"emptyDir": "emptyDir: {}",
				"config":   "configMap: {name: settings}",
				"claim":    "persistentVolumeClaim: {claimName: " + arg + "}",
				"host":     "hostPath: {path: /HOST/" + arg + "}",
				"nfs":      "nfs: {server: nas, path: /" + arg + "}",
			}[source])
		}
		uses += fmt.Sprintf("{name: %s, mountPath: %s, %s},", volume, path, field)
	}

	meta := fmt.Sprintf("kind: %s, metadata: {name: %s, namespace: %s}", kind, name, cmp.Or(strings.TrimSuffix(namespace, "/"), "default"))
	pod := fmt.Sprintf("containers: [{name: c, image: %q, volumeMounts: [%s]}], volumes: [%s]", image, uses, volumes)
	if kind == "Job" {
		return fmt.Sprintf("{apiVersion: batch/v1, %s, spec: {template: {spec: {restartPolicy: Never, %s}}}}\n---\n", meta, pod)
	}
	if templates != "" {
		templates = "volumeClaimTemplates: [" + templates + "], "
	}
	return fmt.Sprintf("{apiVersion: apps/v1, %s, spec: {%sselector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {%s}}}}\n---\n", meta, templates, pod)
}

func scaled(replicas int, workload string) string {
	return strings.Replace(workload, "selector:", fmt.Sprintf("replicas: %d, selector:", replicas), 1)
}

// claimDoc returns the claim "[NAMESPACE/]NAME" with further fields of its spec.
func claimDoc(id, spec string) string {
	namespace, name := filepath.Split(id)
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, namespace: %s}, spec: {%s, %s}}\n---\n",
		name, cmp.Or(strings.TrimSuffix(namespace, "/"), "default"), claimSpec, spec)
}

// staticVolume returns a PersistentVolume of the class "static".
func staticVolume(name, dir string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {storageClassName: static, "+
		"accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /HOST/%s}}}\n---\n", name, dir)
}

// A dataNode has an application with a file in each of its data mounts. /HOST stands for a temporary directory,
// in which each claim has the directory of its name.
type dataNode struct {
	t       *testing.T
	host    string
	checker *Checker
	// others are the workloads of other applications.
	applied, others []manifest.Document
}

// declared has the VOLUME of each image that has one.
func declared(_ context.Context, image string) ([]string, error) {
	return strings.Fields(map[string]string{
		"db": "/data", "db:2": "/data/", "pg:17": "/pg/data", "pg:18": "/pg", "other-db": "/other", "app@sha256:2": "/data", "sha256:3": "/data",
	}[image]), nil
}

func newDataNode(t *testing.T, applied string) *dataNode {
	t.Helper()
	client := fake.NewClientset(
		&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}},
		&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local", Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}}},
	)
	n := &dataNode{t: t, host: t.TempDir(), checker: &Checker{Cluster: &rollout.Cluster{Client: client}, ImageVolumes: declared}}
	n.applied = n.parse(applied)

	dirs := poddata.Directories{}
	for key := range rollout.ClaimsOf(n.applied) {
		claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}}
		claim.Spec.VolumeName = "pvc-" + key.Name
		claim.Status.Phase = v1.ClaimBound
		volume := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName}}
		volume.Spec.Local = &v1.LocalVolumeSource{Path: filepath.Join(n.host, key.Name)}
		testkit.Must(t, client.Tracker().Add(claim))
		testkit.Must(t, client.Tracker().Add(volume))
		name, _, _ := poddata.Claim(key.Namespace, key.Name).Claim()
		dirs.Add(name, volume)
	}
	for _, m := range rollout.MountsOf(n.applied...) {
		if dir, ok := dirs.Resolve(m.Location).HostPath(); ok && strings.HasPrefix(dir, n.host) {
			testkit.WriteFile(t, dir+"/table", "precious")
		}
	}
	return n
}

func (n *dataNode) parse(text string) []manifest.Document {
	n.t.Helper()
	return parse(n.t, strings.ReplaceAll(text, "/HOST", n.host))
}

var parse, settings = apptest.Parse, apptest.Settings

// run lets the API have a workload, whose pods may then write.
func (n *dataNode) run(d manifest.Document) {
	n.t.Helper()
	testkit.Must(n.t, n.checker.Cluster.Client.(*fake.Clientset).Tracker().Add(d.Object))
}

// shell runs a script in /HOST.
func (n *dataNode) shell(script string) {
	n.t.Helper()
	if out, err := exec.Command("sh", "-ec", "cd "+n.host+"; "+script).CombinedOutput(); err != nil {
		n.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// check checks the edit from the applied documents to after.
func (n *dataNode) check(history History, after string) Result {
	n.t.Helper()
	history.Application = "shop"
	history.Neighbors = n.others
	found, err := n.checker.Check(n.t.Context(), rollout.Edit{Before: n.applied, After: n.parse(after), Others: n.others}, history)
	testkit.Must(n.t, err)
	return found
}

// outcome returns "held: MESSAGES", "warned: ENTRIES" or "applied".
func (n *dataNode) outcome(found Result) string {
	text := "applied"
	if len(found.Problems) > 0 {
		text = "held:"
		for _, p := range found.Problems {
			text += " " + p.Message + "."
		}
	} else if left := filter(found.LeftBehind, func(l LeftBehind) bool { return !l.Quiet }); len(left) > 0 {
		text = "warned: " + fmt.Sprint(left)
	}
	return strings.ReplaceAll(text, n.host, "/HOST")
}

// A dataCase is an edit. want is the first word of its outcome, and optionally a colon and a part of the rest.
type dataCase struct {
	before, after string
	// prepare is a script that runs before the check.
	prepare string
	history History
	want    string
}

func runDataCases(t *testing.T, cases map[string]dataCase) {
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, tc.before)
			n.shell(tc.prepare)
			got := n.outcome(n.check(tc.history, tc.after))
			if verdict, detail, _ := strings.Cut(tc.want, ": "); !strings.HasPrefix(got, verdict) || !strings.Contains(got, detail) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
