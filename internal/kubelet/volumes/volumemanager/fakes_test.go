package volumemanager

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// disk is an in-memory host. Its volumes survive a restart of the manager, and its operations can
// be made to fail or hang.
type disk struct {
	mu         sync.Mutex
	volumes    map[string]string // path → content
	parts      map[string]bool   // bound subPaths
	unmounted  map[string]bool   // paths that are only an empty mount point
	pods       map[types.UID]bool
	log        []string
	fail       map[string]error         // by operation and volume, such as "setUp data"
	hang       map[string]chan struct{} // keyed like fail; the operation blocks until the channel is closed
	working    map[types.UID]int        // operations in flight
	peak       int                      // maximum of working
	concurrent bool                     // a pod may have several operations in flight
	files      int                      // in each volume; a teardown removes one a second
}

func newDisk() *disk {
	return &disk{volumes: map[string]string{}, parts: map[string]bool{}, unmounted: map[string]bool{}, pods: map[types.UID]bool{}, fail: map[string]error{}, hang: map[string]chan struct{}{}, working: map[types.UID]int{}}
}

// begin records an operation and applies any injected failure or hang.
func (d *disk) begin(op string, uid types.UID, name string) (end func(), err error) {
	key := strings.TrimSpace(op + " " + name)
	d.mu.Lock()
	d.log = append(d.log, strings.TrimSpace(fmt.Sprintf("%s %s %s", op, uid, name)))
	d.working[uid]++
	if d.working[uid] > 1 && !d.concurrent {
		d.log = append(d.log, fmt.Sprintf("TWO OPERATIONS AT ONCE ON %s", uid))
	}
	d.peak = max(d.peak, len(d.working))
	hang, err := d.hang[key], d.fail[key]
	d.mu.Unlock()
	if hang != nil {
		<-hang
	}
	d.mu.Lock()
	return func() {
		d.working[uid]--
		if d.working[uid] == 0 {
			delete(d.working, uid)
		}
		d.mu.Unlock()
	}, err
}

func path(uid types.UID, id podvolumes.ID) string {
	return fmt.Sprintf("/pods/%s/%s/%s", uid, id.Kind, id.Dir)
}

func (d *disk) SetUp(ctx context.Context, v *podvolumes.Volume) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	end, err := d.begin("setUp", v.PodUID, v.Name)
	defer end()
	d.pods[v.PodUID] = true
	if err != nil {
		return "", err
	}
	var content []string
	for _, name := range slices.Sorted(maps.Keys(v.Files)) {
		content = append(content, name+"="+string(v.Files[name].Data))
	}
	p := path(v.PodUID, v.ID)
	d.volumes[p] = strings.Join(content, " ")
	delete(d.unmounted, p)
	return p, nil
}

func (d *disk) TearDown(ctx context.Context, uid types.UID, id podvolumes.ID) error {
	for range d.files {
		time.Sleep(time.Second)
		podvolumes.ReportProgress(ctx)
	}
	end, err := d.begin("tearDown", uid, id.Dir)
	defer end()
	if err == nil {
		delete(d.volumes, path(uid, id))
	}
	return err
}

func (d *disk) Mounted(uid types.UID, id podvolumes.ID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.unmounted[path(uid, id)]
}

func (d *disk) unmount(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unmounted[path] = true
}

func (d *disk) Grow(_ context.Context, v *podvolumes.Volume) error {
	end, err := d.begin("grow", v.PodUID, v.Name)
	defer end()
	d.log[len(d.log)-1] += fmt.Sprint(" ", v.GrowTo)
	return err
}

func (d *disk) BindSubPath(_ context.Context, s podvolumes.SubPath) (string, error) {
	end, err := d.begin("bindSubPath", s.PodUID, s.Path)
	defer end()
	p := fmt.Sprintf("/pods/%s/parts/%s/%s/%d", s.PodUID, s.VolumeDir, s.Container, s.Index)
	d.parts[p] = err == nil
	return p, err
}

func (d *disk) CleanSubPaths(_ context.Context, uid types.UID) error {
	end, err := d.begin("cleanSubPaths", uid, "")
	defer end()
	if err == nil {
		maps.DeleteFunc(d.parts, func(p string, _ bool) bool { return strings.HasPrefix(p, "/pods/"+string(uid)+"/") })
	}
	return err
}

func (d *disk) Found(context.Context) ([]podvolumes.Found, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var found []podvolumes.Found
	for p := range d.volumes {
		parts := strings.Split(p, "/")
		id := podvolumes.ID{Kind: podvolumes.Kind(parts[3]), Dir: parts[4]}
		name, pv := id.Dir, ""
		if id.Kind == podvolumes.Local {
			name, pv = "disk", id.Dir
		}
		found = append(found, podvolumes.Found{PodUID: types.UID(parts[2]), ID: id, Path: p, Name: name, Complete: id.Kind.UsableOffline() && !d.unmounted[p], PV: pv})
	}
	return found, nil
}

func (d *disk) Pods(context.Context) ([]types.UID, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.pods)), nil
}

func (d *disk) RemovePod(_ context.Context, uid types.UID) error {
	end, err := d.begin("removePod", uid, "")
	defer end()
	for p := range d.volumes {
		if strings.HasPrefix(p, "/pods/"+string(uid)+"/") {
			err = errors.Join(err, fmt.Errorf("%s is still mounted", p))
		}
	}
	if err == nil {
		delete(d.pods, uid)
	}
	return err
}

// steps returns and clears the recorded operations.
func (d *disk) steps() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	steps := d.log
	d.log = nil
	return steps
}

func (d *disk) setFail(op string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fail[op] = err
}

func (d *disk) content(uid types.UID, id podvolumes.ID) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.volumes[path(uid, id)]
}

// api fakes the API objects, and tracks which pods hold them.
type api struct {
	mu          sync.Mutex
	values      map[string]string
	down        error
	acquired    map[types.UID]bool
	notify      func(types.UID)
	modes       []v1.PersistentVolumeAccessMode // of the PersistentVolume
	size        v1.ResourceList                 // of the PersistentVolume
	shown       v1.ResourceList                 // capacity in the claim's status
	driver      string                          // makes the PersistentVolume a CSI volume
	editClaim   func(*v1.PersistentVolumeClaim)
	annotations map[string]string // of the PersistentVolume
}

func (a *api) Acquire(pod *v1.Pod) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.acquired[pod.UID] = true
}

func (a *api) Release(uid types.UID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.acquired, uid)
}

// set changes a ConfigMap, or removes it if value is "", and notifies its users.
func (a *api) set(name, value string) {
	a.setQuietly(name, value)
	a.mu.Lock()
	acquired := slices.Collect(maps.Keys(a.acquired))
	a.mu.Unlock()
	for _, uid := range acquired {
		a.notify(uid)
	}
}

// setQuietly changes a ConfigMap without notification.
func (a *api) setQuietly(name, value string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.values[name] = value
	if value == "" {
		delete(a.values, name)
	}
}

func (a *api) setDown(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.down = err
}

// setSizes sets the capacity of the PersistentVolume and of the claim's status.
func (a *api) setSizes(size, shown string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.size = v1.ResourceList{v1.ResourceStorage: resource.MustParse(size)}
	a.shown = v1.ResourceList{v1.ResourceStorage: resource.MustParse(shown)}
}

func (a *api) GetConfigMap(_ context.Context, _, name string) (*v1.ConfigMap, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	value, ok := a.values[name]
	switch {
	case a.down != nil:
		return nil, a.down
	case !ok:
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "configmaps"}, name)
	}
	return &v1.ConfigMap{Data: map[string]string{"k": value}}, nil
}

func (a *api) GetSecret(_ context.Context, _, name string) (*v1.Secret, error) {
	return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "secrets"}, name)
}

func (a *api) GetClaim(_ context.Context, namespace, name string) (*v1.PersistentVolumeClaim, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.down != nil {
		return nil, a.down
	}
	claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: "claim"}}
	claim.Spec.VolumeName, claim.Status.Phase, claim.Status.Capacity = "pv", v1.ClaimBound, a.shown
	claim.Status.AllocatedResourceStatuses = map[v1.ResourceName]v1.ClaimResourceStatus{v1.ResourceStorage: v1.PersistentVolumeClaimNodeResizePending}
	if a.editClaim != nil {
		a.editClaim(claim)
	}
	return claim, nil
}

func (a *api) setModes(modes ...v1.PersistentVolumeAccessMode) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.modes = modes
}

func (a *api) GetPersistentVolume(_ context.Context, name string) (*v1.PersistentVolume, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: a.annotations}}
	pv.Spec.AccessModes, pv.Spec.Capacity = a.modes, a.size
	pv.Spec.ClaimRef = &v1.ObjectReference{UID: "claim"}
	pv.Spec.Local = &v1.LocalVolumeSource{Path: "/disk"}
	if a.driver != "" {
		pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: a.driver, VolumeHandle: "handle"}}
	}
	return pv, nil
}

func (a *api) Token(context.Context, string, string, *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	return nil, errors.New("no tokens here")
}

// world is a Manager with a fake host, API and clock.
type world struct {
	*Manager
	t      *testing.T
	disk   *disk
	api    *api
	events *record.FakeRecorder
	stop   func() error // stops Run
}

// run runs body with a running Manager on a fake host.
func run(t *testing.T, d *disk, body func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, disk: d, api: &api{values: map[string]string{}, acquired: map[types.UID]bool{}}}
		w.start()
		body(t, w)
		if w.stop != nil {
			if err := w.stop(); err != nil {
				t.Error(err)
			}
		}
		for _, step := range d.steps() {
			if strings.HasPrefix(step, "TWO") {
				t.Error(step)
			}
		}
	})
}

func (w *world) inUse() []v1.UniqueVolumeName {
	w.t.Helper()
	names, known := w.InUse()
	if !known {
		w.t.Error("the volumes in use are unknown")
	}
	return names
}

func (w *world) start() {
	w.events = record.NewFakeRecorder(1000)
	w.Manager = New(Config{
		Log: slog.New(slog.DiscardHandler), Mounts: w.disk, Grower: w.disk, SubPaths: w.disk, Dirs: w.disk, Cache: w.api, Objects: w.api, Parallel: 2,
		Events: w.events,
	})
	w.api.notify = w.Trigger
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	w.stop = func() error {
		cancel()
		w.stop = nil
		return <-done
	}
	synctest.Wait()
}

// restart replaces the manager with a new one on the same host.
func (w *world) restart() {
	w.t.Helper()
	if err := w.stop(); err != nil {
		w.t.Error(err)
	}
	w.api.acquired = map[types.UID]bool{}
	w.start()
}

func podOf(uid types.UID, volumes ...v1.Volume) *v1.Pod {
	var c v1.Container
	for _, v := range volumes {
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name})
	}
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "pod-" + string(uid), UID: uid},
		Spec:       v1.PodSpec{Volumes: volumes, Containers: []v1.Container{c}},
	}
}

func emptyDir(name string) v1.Volume {
	return v1.Volume{Name: name, VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}}
}

func configMap(name string) v1.Volume {
	return v1.Volume{Name: name, VolumeSource: v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{LocalObjectReference: v1.LocalObjectReference{Name: name}}}}
}

func claim(name string) v1.Volume {
	return v1.Volume{Name: name, VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}}
}

func inlineCSI(name string) v1.Volume {
	return v1.Volume{Name: name, VolumeSource: v1.VolumeSource{CSI: &v1.CSIVolumeSource{Driver: "d"}}}
}

func label(name string) v1.Volume {
	source := &v1.DownwardAPIVolumeSource{Items: []v1.DownwardAPIVolumeFile{{Path: "l", FieldRef: &v1.ObjectFieldSelector{FieldPath: "metadata.labels['l']"}}}}
	return v1.Volume{Name: name, VolumeSource: v1.VolumeSource{DownwardAPI: source}}
}
