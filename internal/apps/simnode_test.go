package apps

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file models the Deployment controller, the kubelet and the registry. The API shares maps and slices
// with its callers, so the model replaces them, and never changes them.

const revisionAnnotation = "deployment.kubernetes.io/revision"

// A simImage is one build of an application.
type simImage struct {
	digest string
	broken bool
	// local is set while the node has the image, and deleted once the registry has dropped it.
	local, deleted bool
}

// A simPod has one container, and is the only pod of its ReplicaSet.
type simPod struct {
	v1.Pod
	replicaSet appsv1.ReplicaSet
	container  v1.ContainerStatus
	// image is that of the latest run, and doomed is set if that run ends in a crash.
	image  *simImage
	doomed bool
	// failsFromNow dooms all later runs of the pod.
	failsFromNow bool
	crashes      int
	startAt      time.Time
	// mode is the setting that the latest run has read.
	mode string
}

func (p *simPod) serves() bool { return p.container.State.Running != nil && !p.doomed }

func (p *simPod) setState(state v1.ContainerState, ready bool) {
	p.container.State = state
	p.container.Ready = ready
	p.Status.ContainerStatuses = []v1.ContainerStatus{p.container}
	p.Status.Conditions = nil
	if ready {
		p.Status.Conditions = []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}
	}
}

// exit ends the running container, which starts again after a backoff.
func (p *simPod) exit(cause string, backoff time.Duration) {
	p.container.LastTerminationState.Terminated = &v1.ContainerStateTerminated{
		ExitCode: 1, Reason: cause, ContainerID: p.container.ContainerID, StartedAt: p.container.State.Running.StartedAt, FinishedAt: metav1.Now(),
	}
	p.wait(reason.CrashLoopBackOff, backoff)
}

func (p *simPod) wait(cause string, backoff time.Duration) {
	p.setState(v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: cause}}, false)
	p.startAt = time.Now().Add(backoff)
}

// serving returns the pod that serves, or nil.
func (a *simApp) serving() *simPod {
	if i := slices.IndexFunc(a.pods, (*simPod).serves); i >= 0 {
		return a.pods[i]
	}
	return nil
}

// patch merges JSON into the Deployment.
func (a *simApp) patch(patch string) {
	a.deployment = a.deployment.DeepCopy()
	a.deployment.Generation++
	a.require(json.Unmarshal([]byte(patch), a.deployment) == nil, "a patch is valid")
}

// rollOut is the Deployment controller. It runs in the agent, so it stops when that is killed.
func (a *simApp) rollOut() {
	if a.w.agent.writesLeft == 0 {
		return
	}
	d := a.deployment
	if d != nil && d.Status.ObservedGeneration < d.Generation {
		template, _ := json.Marshal(d.Spec.Template) // cannot fail for an object of the API
		hash := sha256.Sum256(template)
		d.Annotations = map[string]string{revisionAnnotation: fmt.Sprintf("%.4x", hash)}
		d.Status.ObservedGeneration = d.Generation
	}
	if d == nil || *d.Spec.Replicas == 0 {
		a.pods = nil
		return
	}

	hash := d.Annotations[revisionAnnotation]
	i := slices.IndexFunc(a.pods, func(p *simPod) bool { return p.replicaSet.Annotations[revisionAnnotation] == hash })
	switch {
	case i < 0:
		wasServing := a.serving() != nil
		a.exit()
		a.pods = slices.DeleteFunc(a.pods, func(p *simPod) bool { return a.stateful || !p.container.Ready })
		if _, err := admitPod(a.w.t.Context(), "", &v1.Pod{Spec: d.Spec.Template.Spec}); err != nil {
			a.lastFailedStart = time.Now()
			a.require(!wasServing || !a.stateful, "rule 3: no serving pod is stopped for one that the API rejects")
			return
		}
		a.pods = append(a.pods, a.newPod(hash))
	case a.pods[i].container.Ready:
		a.pods = a.pods[i : i+1]
	}
}

func (a *simApp) newPod(hash string) *simPod {
	ownedBy := func(kind, name string) []metav1.OwnerReference {
		return []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: kind, Name: name, UID: types.UID(name), Controller: new(true)}}
	}
	a.podCount++
	set, name := a.name+"-"+hash, fmt.Sprint(a.name, "-", a.podCount)

	p := &simPod{container: v1.ContainerStatus{Name: "main"}}
	p.replicaSet.Spec.Template = a.deployment.Spec.Template
	p.replicaSet.ObjectMeta = metav1.ObjectMeta{Namespace: "default", UID: types.UID(set), Annotations: a.deployment.Annotations, OwnerReferences: ownedBy("Deployment", a.name)}
	p.ObjectMeta = metav1.ObjectMeta{
		Namespace: "default", Name: name, UID: types.UID(name), CreationTimestamp: metav1.Now(), OwnerReferences: ownedBy("ReplicaSet", set),
		Labels:      map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: hash},
		Annotations: maps.Clone(a.deployment.Spec.Template.Annotations),
	}
	p.Spec = a.deployment.Spec.Template.Spec
	p.Status.Phase = v1.PodPending
	p.wait("ContainerCreating", tick)
	if a.w.host != nil {
		p.startAt = time.Now() // so that a story shows each pod, however soon it is replaced
	}
	a.require(a.w.agent.cfg.Pins.Admit(a.w.t.Context(), &p.Pod, nil) == nil, "a pod is admitted")
	return p
}

// syncPod is the kubelet.
func (a *simApp) syncPod(p *simPod) {
	switch running := p.container.State.Running; {
	case running != nil && p.doomed:
		a.lastFailedStart = running.StartedAt.Time
		p.crashes++
		p.exit("Error", retry.Backoff(p.crashes, 10*time.Second, 5*time.Minute))
	case running == nil && !time.Now().Before(p.startAt) && (a.w.host == nil || a.mayStart(p)):
		a.startContainer(p)
	}
}

func (a *simApp) startContainer(p *simPod) {
	// The start of one workload does not bring back a ConfigMap that was pruned while the files were absent.
	if a.config == nil {
		a.lastFailedStart = time.Now()
		p.wait("CreateContainerConfigError", tick)
		return
	}
	c := p.Spec.Containers[0]
	image, err := a.pull(pinning.Request{Container: c, Digest: imagepin.Of(&p.Pod)[c.Image]})
	if errors.Is(err, errNoSuchImage) {
		image, err = a.pull(pinning.Request{Container: c})
	}
	if err != nil {
		a.lastFailedStart = time.Now()
		p.wait(reason.ImagePullBackOff, 10*time.Second)
		return
	}

	if a.w.host == nil && mountOf(&p.Spec).dir == a.dir(missing) {
		testkit.Must(a.w.t, os.MkdirAll(a.dir(missing), 0o755)) // as the runtime does
	}
	if p.image != nil {
		p.container.RestartCount++
	}
	p.image = image
	p.mode = a.config.Data["MODE"]
	p.doomed = p.failsFromNow || image.broken || c.Args[0] == wrong || a.config.Data["MODE"] == wrong
	p.container.ImageID = image.digest
	p.container.ContainerID = fmt.Sprint(p.Name, "/", p.container.RestartCount)
	p.Status.Phase = v1.PodRunning
	p.setState(v1.ContainerState{Running: &v1.ContainerStateRunning{StartedAt: metav1.Now()}}, a.stateful || !p.doomed)
	a.onStart(p)
}

// publish moves the application's tag to a new build.
func (a *simApp) publish(broken bool) {
	digest := fmt.Sprintf("sha256:%032x%032d", a.name, len(a.images)+1)
	a.images = append(a.images, &simImage{digest: digest, broken: broken})
}

func (a *simApp) newest() *simImage { return a.images[len(a.images)-1] }

// image returns the build that a digest or a reference with a digest names, or nil.
func (a *simApp) image(ref string) *simImage {
	for _, image := range a.images {
		if strings.HasSuffix(ref, image.digest) {
			return image
		}
	}
	return nil
}

var errNoSuchImage = errors.New("manifest unknown")

func (a *simApp) pull(r pinning.Request) (*simImage, error) {
	pinned := a.image(r.Digest)
	switch {
	case r.Container.Image != a.tag:
		return nil, errNoSuchImage
	case pinned != nil && pinned.local:
		return pinned, nil
	case pinned == nil && a.localTag != nil && r.Container.ImagePullPolicy != v1.PullAlways:
		return a.localTag, nil
	case a.w.registryDown:
		return nil, errors.New("the registry is unavailable")
	case pinned == nil:
		a.localTag = a.newest()
		a.localTag.local = true
		return a.localTag, nil
	case pinned.deleted:
		return nil, errNoSuchImage
	default:
		pinned.local = true
		return pinned, nil
	}
}

// simImages gives the Pinner access to the images of the node.
type simImages struct{ w *world }

func (k simImages) PrefetchImage(ctx context.Context, r pinning.Request) (*runtimeapi.Image, error) {
	const pullTime = 1500 * time.Millisecond
	if r.Digest == "" && !retry.Sleep(ctx, pullTime) {
		return nil, ctx.Err()
	}
	defer k.w.lock()()
	image, err := k.w.app(r.Pod.Name).pull(r)
	if err != nil {
		return nil, err
	}
	return &runtimeapi.Image{Id: image.digest}, nil
}

func (k simImages) LocalImage(_ context.Context, ref string) (*runtimeapi.Image, error) {
	defer k.w.lock()()
	for _, a := range k.w.apps {
		if image := a.image(ref); image != nil && image.local {
			return &runtimeapi.Image{Id: image.digest}, nil
		}
	}
	return nil, nil
}

func (simImages) ImportedImage(context.Context, string) (*runtimeapi.Image, error) { return nil, nil }

func (simImages) PullCredentials(context.Context, pinning.Request) []criconfig.Credential { return nil }
