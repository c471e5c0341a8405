package writers

import (
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The replacements that turn the manifest of database into its variants.
var (
	asStatefulSet = []string{"Deployment", "StatefulSet"}
	inVersion2    = []string{"db:1", "db:2"}
	asWorker      = []string{"image:", "args: [worker], image:"}
	withoutData   = []string{"persistentVolumeClaim: {claimName: data}", "emptyDir: {}"}
	onHost        = []string{"persistentVolumeClaim: {claimName: data}", "hostPath: {path: /srv/db}"}
	onNFS         = []string{"persistentVolumeClaim: {claimName: data}", "nfs: {server: nas, path: /db}"}
	sharing       = []string{"metadata: {", `metadata: {annotations: {holdfast.dev/shares-data: "true"}, `}
	silenced      = []string{"metadata: {", "metadata: {annotations: {holdfast.dev/silence: RolloutSharesData}, "}
	podsShare     = []string{"metadata: {labels", `metadata: {annotations: {holdfast.dev/shares-data: "true"}, labels`}
	exported      = []string{"metadata: {", "metadata: {annotations: {meta.helm.sh/release-name: shop, meta.helm.sh/release-namespace: default}, "}
	rolling       = withSpec("strategy: {type: RollingUpdate}")
	twice         = withSpec("replicas: 2")
	parked        = withSpec("replicas: 0")
)

func withSpec(field string) []string { return []string{"spec: {", "spec: {" + field + ", "} }

// database returns the shortest manifest of a workload on the claim "data".
func database(name string, variants ...[]string) string {
	text := fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {app: %[1]s}}, template: {
  metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: "db:1", volumeMounts: [{name: v, mountPath: /v}]}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}}}`, name)
	for _, v := range variants {
		text = strings.Replace(text, v[0], v[1], 1)
	}
	return text
}

func claim(name, mode, spec string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, spec: {accessModes: [%s], resources: {requests: {storage: 1Mi}}, %s}}", name, mode, spec)
}

func volumeOf(claim string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, "+
		"hostPath: {path: /srv/db}, claimRef: {namespace: default, name: %[1]s}}}", claim)
}

var parser = apikinds.NewParser()

func parse(t *testing.T, texts ...string) []manifest.Document {
	t.Helper()
	parsed := parser.Parse("a.yaml", []byte("---\n"+strings.Join(texts, "\n---\n")))
	if len(parsed.Problems) > 0 {
		t.Fatal(parsed.Problems)
	}
	return parsed.Documents
}

var shop = types.NamespacedName{Namespace: "default", Name: "shop"}

// A node is an Arbiter with the API, the applications and the pods around it. The test acts as the controllers.
type node struct {
	*testing.T
	arbiter  *Arbiter
	client   *fake.Clientset
	declared *Declarations
	pods     []*succession.Writer
	// pruned are the names of the workloads that have left the files, and upcoming is what Helm is about to write.
	pruned   []string
	upcoming map[string]runtime.Object
	// rendered are the names of the workloads in the release shop.
	rendered []string
}

func newNode(t *testing.T) *node {
	n := &node{T: t, client: fake.NewClientset(), upcoming: map[string]runtime.Object{}}
	n.declared = &Declarations{Workloads: map[workload.Key]Declaration{}, Releases: map[types.NamespacedName]map[string]string{shop: {}}}
	n.start(Config{
		Client:       n.client,
		Declarations: func() *Declarations { return n.declared },
		WillPrune: func(key manifest.Key, _ *metav1.PartialObjectMetadata) (bool, error) {
			return slices.Contains(n.pruned, key.Name), nil
		},
		Releases:  n,
		Enforced:  true,
		StateFile: filepath.Join(t.TempDir(), "writers.json"),
		Log:       slog.New(slog.DiscardHandler),
	})
	return n
}

// start starts the agent.
func (n *node) start(cfg Config) {
	var err error
	n.arbiter, err = New(cfg)
	testkit.Must(n, err)
}

func (n *node) Replaces(_ context.Context, _ types.NamespacedName, added, removed manifest.Key) (bool, error) {
	obj, isChanged := n.upcoming[removed.Name]
	return isChanged && obj == nil && added.Name != removed.Name, nil
}

func (n *node) HasBoth(_ context.Context, _ types.NamespacedName, a, b manifest.Key) (bool, error) {
	return slices.Contains(n.rendered, a.Name) && slices.Contains(n.rendered, b.Name), nil
}

func (n *node) Upcoming(_ context.Context, _ types.NamespacedName, key manifest.Key) (runtime.Object, error) {
	return n.upcoming[key.Name], nil
}

// put creates or replaces an object in the API.
func (n *node) put(obj runtime.Object) {
	if n.client.Tracker().Add(obj) != nil {
		kind := strings.ToLower(podSetOf(obj).key.Kind)
		testkit.Must(n, n.client.Tracker().Update(appsv1.SchemeGroupVersion.WithResource(kind+"s"), obj, "default"))
	}
}

// create is "kubectl apply".
func (n *node) create(text string) manifest.Document {
	d := parse(n.T, text)[0]
	d.Meta().SetUID(types.UID(d.Key.Name))
	if set, ok := d.Object.(*appsv1.StatefulSet); ok {
		set.Status.UpdateRevision = hashOf(&set.Spec.Template)
	}
	n.put(d.Object)
	return d
}

// write applies a file.
func (n *node) write(text string) {
	d := n.create(text)
	n.declared.Workloads[podSetOf(d.Object).key] = Declaration{Document: d}
}

// install applies an object of the release shop, whose change is not finished.
func (n *node) install(text string) {
	d := n.create(strings.Replace(text, exported[0], exported[1], 1))
	n.rendered = append(n.rendered, d.Key.Name)
}

// shareChart declares sharing on the HelmChart of the release shop.
func (n *node) shareChart() { n.declared.Releases[shop][poddata.SharingAnnotation] = "true" }

// stop deletes a Deployment and its pods, and leaves its file.
func (n *node) stop(name string) {
	testkit.Must(n, n.client.AppsV1().Deployments("default").Delete(n.Context(), name, metav1.DeleteOptions{}))
	n.pods = slices.DeleteFunc(n.pods, func(pod *succession.Writer) bool { return pod.Workload.Name == name })
}

// remove removes the file of a Deployment, which is not pruned yet.
func (n *node) remove(name string) {
	delete(n.declared.Workloads, workload.Key{Kind: kindDeployment, Namespace: "default", Name: name})
	n.pruned = append(n.pruned, name)
}

func hashOf(template *v1.PodTemplateSpec) string {
	return fmt.Sprint(crc32.ChecksumIEEE([]byte(template.String())))
}

// pod adds the pod WORKLOAD-SUFFIX with the present template of its workload.
func (n *node) pod(name string) *succession.Writer {
	owner, suffix, _ := strings.Cut(name, "-")
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)}}
	ownedBy := func(obj metav1.Object, kind string) []metav1.OwnerReference {
		return []metav1.OwnerReference{*metav1.NewControllerRef(obj, appsv1.SchemeGroupVersion.WithKind(kind))}
	}

	if set, err := n.client.AppsV1().StatefulSets("default").Get(n.Context(), owner, metav1.GetOptions{}); err == nil {
		pod.Spec = set.Spec.Template.Spec
		pod.Labels = map[string]string{appsv1.StatefulSetRevisionLabel: set.Status.UpdateRevision, appsv1.PodIndexLabel: suffix}
		pod.OwnerReferences = ownedBy(set, kindStatefulSet)
	} else {
		d, err := n.client.AppsV1().Deployments("default").Get(n.Context(), owner, metav1.GetOptions{})
		testkit.Must(n, err)
		hash := hashOf(&d.Spec.Template)
		set := &appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: owner + "-" + hash, UID: types.UID(hash), OwnerReferences: ownedBy(d, kindDeployment)},
			Spec:       appsv1.ReplicaSetSpec{Template: d.Spec.Template},
		}
		_ = n.client.Tracker().Add(set) // it may exist
		pod.Spec = d.Spec.Template.Spec
		pod.Annotations = d.Spec.Template.Annotations
		pod.Labels = map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: hash}
		pod.OwnerReferences = ownedBy(set, "ReplicaSet")
	}

	n.put(pod)
	w := succession.WriterOf(pod)
	n.pods = append(n.pods, &w)
	return &w
}

// run adds a pod that must start.
func (n *node) run(name string) *succession.Writer {
	n.Helper()
	pod := n.pod(name)
	n.want(pod, starts)
	return pod
}

// end removes a pod.
func (n *node) end(pod *succession.Writer) {
	n.pods = slices.DeleteFunc(n.pods, func(other *succession.Writer) bool { return other == pod })
}

// An outcome is the kind of a decision.
type outcome string

const (
	starts    outcome = "starts"
	waits     outcome = "waits"
	isReplica outcome = "is denied as a replica"
	isCopy    outcome = "is denied as a copy"
)

// want checks a pod as the gate does.
func (n *node) want(pod *succession.Writer, want outcome) {
	n.Helper()
	dirs, err := n.arbiter.Directories(n.Context())
	testkit.Must(n, err)
	c := succession.Candidate{Writer: *pod, Directories: dirs}
	for _, other := range n.pods {
		if other != pod && len(dirs.Shared(pod.Data, other.Data)) > 0 {
			c.Others = append(c.Others, *other)
		}
	}
	wait, err := n.arbiter.Check(n.Context(), c)
	testkit.Must(n, err)

	got := waits
	switch {
	case wait == nil:
		got = starts
		pod.Started = true
		n.arbiter.Started(n.Context(), *pod)
	case wait.Lasting && wait.Hint == hintReplicas:
		got = isReplica
	case wait.Lasting && strings.HasSuffix(string(wait.Hint), poddata.SharingRemedy):
		got = isCopy
	}
	if got != want {
		n.Fatalf("pod %s %s (%+v), but want that it %s", pod.Name, got, wait, want)
	}
}

// wantEvicted checks whether the arbiter has deleted a pod.
func (n *node) wantEvicted(pod *succession.Writer, want bool) {
	n.Helper()
	if _, err := n.client.CoreV1().Pods("default").Get(n.Context(), pod.Name, metav1.GetOptions{}); (err != nil) != want {
		n.Fatalf("pod %s: got %v, want it deleted: %t", pod.Name, err, want)
	}
}
