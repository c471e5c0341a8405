package apps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes/fake"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file adds to the simulated node what only stories need: any volumes, claims, disks and a CPU capacity.

const storyMilliCPUs = 2000

// A storyHost has the files of a story in a temporary directory, which stands for "/".
type storyHost struct {
	t    *testing.T
	root string
	// api has the node, the claims and their volumes.
	api       *fake.Clientset
	unmounted sets.Set[string]
	// lines are the result of the present step.
	lines []string
}

func newStoryHost(t *testing.T) *storyHost {
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}}
	node.Status.Allocatable = v1.ResourceList{v1.ResourceCPU: *resource.NewMilliQuantity(storyMilliCPUs, resource.DecimalSI)}
	class := &storagev1.StorageClass{Provisioner: "example.com/directory", VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer)}
	class.ObjectMeta = metav1.ObjectMeta{Name: "local", Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}}
	api := fake.NewClientset(node, class, &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}})
	return &storyHost{t: t, root: t.TempDir(), api: api, unmounted: sets.New[string]()}
}

var rescuedDir = regexp.MustCompile(`/[^ ]*/(rescued-volumes)/[\w-]+`)

// say adds a sentence to the result.
func (h *storyHost) say(format string, args ...any) {
	const width, indent = 120, "    "
	text := rescuedDir.ReplaceAllString(strings.ReplaceAll(fmt.Sprintf(format, args...), h.root, ""), "ROOT/$1/NAME")
	for len(text) > width {
		end := strings.LastIndex(text[:width], " ")
		if end <= len(indent) {
			break
		}
		h.lines = append(h.lines, text[:end])
		text = indent + text[end+1:]
	}
	h.lines = append(h.lines, text)
}

// unmount leaves an empty mount point, whose disk the kubelet knows to be missing.
func (h *storyHost) unmount(dir string) {
	testkit.Must(h.t, os.Rename(dir, dir+".disk"))
	testkit.Must(h.t, os.Mkdir(dir, 0o755))
	h.unmounted.Insert(dir)
}

func (h *storyHost) mount(dir string) {
	testkit.Must(h.t, os.Remove(dir))
	testkit.Must(h.t, os.Rename(dir+".disk", dir))
	h.unmounted.Delete(dir)
}

// checkMounted is the kubelet's check of a hostPath.
func (h *storyHost) checkMounted(path string) error {
	if missing := h.missingDisk(path); missing != nil {
		return fmt.Errorf("%s is not mounted", missing.Point)
	}
	return nil
}

// missingDisk is [datacheck.Checker.MissingDisk].
func (h *storyHost) missingDisk(path string) *presence.MissingDiskError {
	for dir := range h.unmounted {
		if fspath.Within(path, dir) {
			return unmountedDisk(path, dir)
		}
	}
	return nil
}

func unmountedDisk(volume, point string) *presence.MissingDiskError {
	return &presence.MissingDiskError{Record: presence.Record{Path: volume, Point: point}, State: presence.Unmounted, Waits: true}
}

// provision creates a claim, unless it exists, with a new, empty volume.
func (h *storyHost) provision(claim *v1.PersistentVolumeClaim) {
	claim = claim.DeepCopy()
	claim.Spec.VolumeName = claim.Name
	claim.Status.Phase = v1.ClaimBound
	if err := h.api.Tracker().Add(claim); apierrors.IsAlreadyExists(err) {
		return
	}

	volume := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Name}}
	volume.Spec.Local = &v1.LocalVolumeSource{Path: h.claimDir(claim.Name)}
	if err := h.api.Tracker().Add(volume); !apierrors.IsAlreadyExists(err) {
		testkit.Must(h.t, err)
	}
	testkit.Must(h.t, os.RemoveAll(volume.Spec.Local.Path))
	testkit.Must(h.t, os.MkdirAll(volume.Spec.Local.Path, 0o755))
}

func (h *storyHost) claimDir(name string) string { return filepath.Join(h.root, "srv/claims", name) }

// dirOf returns the name of a volume in a story, and its directory. That is "" unless it belongs to the story.
func (h *storyHost) dirOf(volume v1.Volume) (name, dir string) {
	switch {
	case volume.PersistentVolumeClaim != nil:
		return "claim " + volume.PersistentVolumeClaim.ClaimName, h.claimDir(volume.PersistentVolumeClaim.ClaimName)
	case volume.HostPath == nil:
		return "an emptyDir", ""
	case strings.HasPrefix(volume.HostPath.Path, h.root):
		return volume.HostPath.Path, volume.HostPath.Path
	default:
		return volume.HostPath.Path, ""
	}
}

type (
	storyClient struct{ simClient }
	storyCore   struct {
		simCore
		api coreclient.CoreV1Interface
	}
)

func (c storyClient) CoreV1() coreclient.CoreV1Interface {
	return storyCore{simCore{w: c.w}, c.w.host.api.CoreV1()}
}

func (c storyClient) StorageV1() storageclient.StorageV1Interface { return c.w.host.api.StorageV1() }

func (c storyCore) Nodes() coreclient.NodeInterface           { return c.api.Nodes() }
func (c storyCore) Namespaces() coreclient.NamespaceInterface { return c.api.Namespaces() }

func (c storyCore) PersistentVolumes() coreclient.PersistentVolumeInterface {
	return c.api.PersistentVolumes()
}

func (c storyCore) PersistentVolumeClaims(namespace string) coreclient.PersistentVolumeClaimInterface {
	return c.api.PersistentVolumeClaims(namespace)
}

// storyFiles are the fields of an application's files, as the commands "install" and "edit" name them.
type storyFiles map[string]string

func (f storyFiles) edit(fields []string) {
	for _, field := range fields {
		key, value, _ := strings.Cut(field, "=")
		f[key] = value
	}
}

func (f storyFiles) mountPaths() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f)), func(key string) bool { return key[0] != '/' || f[key] == "none" })
}

func (a *simApp) storyDocuments() []manifest.Document {
	f := a.story
	a.tag = cmp.Or(f["image"], a.name) + ":latest"
	a.policy = rollout.Policy(f["rollback"])
	annotations := ""
	if a.policy != rollout.IfSafe {
		annotations = fmt.Sprintf("%s: %s", rollout.PolicyAnnotation, a.policy)
	}
	if value := f["without-data"]; value != "" {
		annotations = fmt.Sprintf("%s: %s", rollout.WithoutDataAnnotation, value)
	}
	docs := slices.Clone(a.parse("config.yaml", fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s, annotations: {%s}}, data: {MODE: %q}}",
		a.name, annotations, f["MODE"])))

	var mounts, volumes string
	for i, path := range f.mountPaths() {
		dir, isReadOnly := strings.CutSuffix(f[path], ":ro")
		source := "hostPath: {path: " + dir + "}"
		if claim, isClaim := strings.CutPrefix(f[path], "claim:"); isClaim {
			source = "persistentVolumeClaim: {claimName: " + claim + "}"
			docs = append(docs, a.parse("claim.yaml", fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`, claim))...)
		} else if f[path] == temporary {
			source = "emptyDir: {}"
		}
		mounts += fmt.Sprintf("{name: v%d, mountPath: %s, readOnly: %t},", i, path, isReadOnly)
		volumes += fmt.Sprintf("{name: v%d, %s},", i, source)
	}

	deployment := func(name, fields, pod string) []manifest.Document {
		return a.parse(name+".yaml", fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {%[2]s,
  selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {%[3]s}}}}`, name, fields, pod))
	}
	if _, hasWorker := f["with-worker"]; hasWorker {
		docs = append(docs, deployment(a.name+workerSuffix, "replicas: 0", fmt.Sprintf(`containers: [{name: main, image: "worker@sha256:%064d"}]`, 0))...)
	}

	image, strategy := a.tag, "RollingUpdate"
	if f["tag"] == "mistyped" {
		image += "-typo"
	}
	if a.stateful {
		strategy = "Recreate"
	}
	pod := fmt.Sprintf(`containers: [{name: main, image: %q, args: [%s], envFrom: [{configMapRef: {name: %s}}],
  resources: {requests: {cpu: %s}}, volumeMounts: [%s]}]`, image, cmp.Or(f["command"], right), a.name, cmp.Or(f["cpu"], "10m"), mounts)
	fields := fmt.Sprintf("replicas: %s, strategy: {type: %s}", cmp.Or(f["replicas"], "1"), strategy)
	return append(docs, deployment(a.name, fields, pod+", volumes: ["+volumes+"]")...)
}

// mayStart is the scheduler, and the kubelet's checks before a container starts.
func (a *simApp) mayStart(p *simPod) bool {
	if p.Spec.NodeName == "" && !a.w.fits(p) {
		a.lastFailedStart = time.Now()
		p.Status.ContainerStatuses = nil
		p.Status.Conditions = []v1.PodCondition{{Type: v1.PodScheduled, Status: v1.ConditionFalse, Reason: v1.PodReasonUnschedulable, Message: "Insufficient cpu"}}
		return false
	}
	p.Spec.NodeName = "node"

	isHeld, err := a.w.agent.HoldsPods(a.w.t.Context(), workload.Key{Kind: "Deployment", Namespace: "default", Name: a.name})
	testkit.Must(a.w.t, err)
	return !isHeld && !slices.ContainsFunc(p.Spec.Volumes, func(v v1.Volume) bool {
		return v.HostPath != nil && a.w.host.checkMounted(v.HostPath.Path) != nil
	})
}

func (w *world) fits(p *simPod) bool {
	var requested int64
	for _, a := range w.apps {
		for _, other := range a.pods {
			if other == p || other.Spec.NodeName != "" {
				requested += other.Spec.Containers[0].Resources.Requests.Cpu().MilliValue()
			}
		}
	}
	return requested <= storyMilliCPUs
}

// narrateStart says what a container finds when it starts. Like the runtime, it creates the missing directories.
func (a *simApp) narrateStart(p *simPod) {
	if p.doomed && p.crashes > 0 {
		return
	}

	var facts []string
	for _, volume := range p.Spec.Volumes {
		name, dir := a.w.host.dirOf(volume)
		if dir != "" {
			testkit.Must(a.w.t, os.MkdirAll(dir, 0o755))
			entries, err := os.ReadDir(dir)
			testkit.Must(a.w.t, err)
			var files []string
			for _, entry := range entries {
				files = append(files, entry.Name())
			}
			name += " (" + cmp.Or(strings.Join(files, ", "), "empty") + ")"
		}
		facts = append(facts, "on "+name)
	}
	if p.mode != "" {
		facts = append(facts, "with MODE="+p.mode)
	}
	if p.doomed {
		facts = append(facts, "keeps crashing")
	}
	a.w.host.say("Pod %s starts %s.", p.Name, cmp.Or(strings.Join(facts, " and "), "without a volume"))
}

// writeFile lets the running program append to a file in each of its writable volumes, and in its VOLUME if that has none.
func (a *simApp) writeFile(name string) {
	p := a.serving()
	if p == nil {
		a.w.t.Fatalf("%s has no running pod", a.name)
	}
	var dirs []string
	for i, volume := range p.Spec.Volumes {
		if _, dir := a.w.host.dirOf(volume); dir != "" && !p.Spec.Containers[0].VolumeMounts[i].ReadOnly {
			dirs = append(dirs, dir)
		}
	}
	if a.declaresVolume && len(p.Spec.Volumes) == 0 {
		dirs = []string{a.w.host.imageVolumeOf(&p.Pod)}
	}

	for _, dir := range dirs {
		content, _ := os.ReadFile(filepath.Join(dir, name)) // The file may be new.
		testkit.WriteFile(a.w.t, filepath.Join(dir, name), string(content)+"row\n")
	}
}

// imageVolumeOf returns the directory that the runtime has for the VOLUME of a pod's container.
func (h *storyHost) imageVolumeOf(pod *v1.Pod) string {
	return filepath.Join(h.root, "runtime", pod.Name)
}

func (f simFacts) ImageData(_ context.Context, pod *v1.Pod) []datacheck.ImageData {
	if f.w.host == nil {
		return nil
	}
	if _, err := os.Stat(f.w.host.imageVolumeOf(pod)); err != nil {
		return nil
	}
	return []datacheck.ImageData{{Container: "main", Path: dataPath, Dir: f.w.host.imageVolumeOf(pod)}}
}

func (a *simApp) describePods() string {
	var facts []string
	for _, p := range a.pods {
		switch {
		case p.serves():
			facts = append(facts, "pod "+p.Name+" runs")
		case p.doomed:
			facts = append(facts, "pod "+p.Name+" keeps crashing")
		default:
			facts = append(facts, "pod "+p.Name+" waits")
		}
	}
	return cmp.Or(strings.Join(facts, " and "), "has no pod")
}
