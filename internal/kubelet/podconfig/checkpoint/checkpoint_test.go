package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func same(t *testing.T, what string, got, want any) {
	t.Helper()
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("%s (-got +want):\n%s", what, diff)
	}
}

// TestSave follows one pod: which files are written for it, which are rewritten on a change, and
// which are removed with it.
func TestSave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		c := w.checkpointer()
		same(t, "before the API responded", w.sync(c), []string(nil))

		p := pod("a")
		w.online(p)
		same(t, "first", w.sync(c), []string{
			"write Answer", "write Node", "write ConfigMap default/cm", "write Secret default/s", "write Token of the pod with UID a-uid", "write Services default", "write Pod default/a",
		})
		same(t, "nothing changed", w.sync(c), []string(nil))

		w.set(func() {
			w.objects = map[podvolumes.Ref]runtime.Object{configMapRef: configMap("2"), secretRef: secret("1")}
			w.version++
		})
		same(t, "one object changed", w.sync(c), []string{"write ConfigMap default/cm"})

		ready := *p
		ready.ResourceVersion = "8"
		ready.Status.Conditions = []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}
		ready.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", Ready: true, ImageID: "sha256:1"}}
		w.set(func() { w.pods = []*v1.Pod{&ready} })
		same(t, "the pod has an image", w.sync(c), []string{"write Pod default/a"})
		unready := ready
		unready.Status.Conditions, unready.ResourceVersion = nil, "9"
		unready.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", ImageID: "sha256:1"}}
		w.set(func() { w.pods = []*v1.Pod{&unready} })
		same(t, "readiness is not stored", w.sync(c), []string(nil))

		again := w.checkpointer()
		same(t, "a new kubelet rewrites nothing", w.sync(again), []string(nil))

		w.set(func() { w.objects = map[podvolumes.Ref]runtime.Object{configMapRef: nil, secretRef: secret("1")} })
		same(t, "an object is deleted", w.sync(again), []string{"remove ConfigMap default/cm"})

		w.set(func() { w.pods = nil })
		got := w.sync(again)
		if len(got) != 4 || got[0] != "remove Pod default/a" {
			t.Errorf("the pod is gone: %v", got)
		}
		same(t, "left", len(w.disk.files), 2) // the Node and the last contact
	})
}

// TestNoRemovalWithoutAPI checks that no file is removed before the API server has delivered the
// node's pods.
func TestNoRemovalWithoutAPI(t *testing.T) {
	w := newWorld(t)
	w.online(pod("a"), pod("b"))
	w.sync(w.checkpointer())
	before := len(w.disk.files)
	w.boot()
	c := w.checkpointer()
	same(t, "synced", w.sync(c), []string(nil))
	same(t, "restored", names(c.Restore(t.Context())), "a b")
	same(t, "synced", w.sync(c), []string(nil))
	w.online(pod("b"))
	same(t, "deleted centrally meanwhile", slices.Contains(w.sync(c), "remove Pod default/a"), true)
	if after := len(w.disk.files); after != before-2 { // the pod and its token
		t.Errorf("%d files of %d are left", after, before)
	}
}

// TestRestore checks that a kubelet without an API server gets everything back.
func TestRestore(t *testing.T) {
	w := newWorld(t)
	p := pod("a", func(p *v1.Pod) {
		p.Annotations = map[string]string{"kubernetes.io/config.source": "api", "kubernetes.io/config.seen": "x", "mine": "1"}
		p.Status.Conditions = []v1.PodCondition{{Type: v1.PodReady}, {Type: "example.com/gate"}}
		p.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", Ready: true, ImageID: "sha256:1", RestartCount: 3}}
		p.Status.PodIPs = []v1.PodIP{{IP: "10.0.0.7"}}
	})
	w.online(p)
	w.sync(w.checkpointer())
	w.boot()
	c := w.checkpointer()
	got := c.Restore(t.Context())
	if len(got) != 1 {
		t.Fatal(got)
	}
	want := p.DeepCopy()
	want.ResourceVersion, want.Generation = "", 0
	want.Annotations = map[string]string{"mine": "1"}
	want.Status = v1.PodStatus{
		Phase: v1.PodRunning, Conditions: []v1.PodCondition{{Type: "example.com/gate"}},
		ContainerStatuses: []v1.ContainerStatus{{Name: "c", ImageID: "sha256:1", RestartCount: 3}},
	}
	same(t, "pod", got[0], want)
	if !c.Restored("a-uid") || c.Restored("b-uid") {
		t.Error("Restored does not know its pods")
	}

	object, err := c.Object(configMapRef)
	same(t, "config map", object, runtime.Object(configMap("1")))
	same(t, "error", err, nil)
	object, err = c.Object(secretRef)
	same(t, "secret", object, runtime.Object(secret("1")))
	same(t, "error", err, nil)
	if _, err := c.Object(claimRef); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an object that is not stored: %v", err)
	}
	token, err := c.Token("default", "default", tokenRequest("a-uid"))
	if err != nil || token.Status.Token != "token of a" {
		t.Errorf("token: %v, %v", token, err)
	}
	services, err := c.Services("default")
	switch {
	case err != nil:
		t.Error(err)
	case len(services) != 1:
		t.Errorf("got the services %v, want one", services)
	case services[0].Spec.ClusterIP != "10.0.0.1":
		t.Errorf("cluster IP: got %q, want 10.0.0.1", services[0].Spec.ClusterIP)
	}
	if node := c.Node(); node == nil || node.Labels["zone"] != "z" {
		t.Errorf("node: %v", node)
	}

	if f := problems(c); len(f) != 1 || !strings.HasPrefix(f[0], "Pods: 1 running from the checkpoint of "+time.Now().UTC().Format(time.DateOnly)) {
		t.Errorf("problems: %v", f)
	}
	if _, ok := c.Since(); !ok {
		t.Error("it does not say that pods run from it")
	}
	w.online(p)
	if _, ok := c.Since(); ok {
		t.Error("the API has responded, but pods are still said to run from the checkpoint")
	}
	if got := problems(c); len(got) != 0 {
		t.Errorf("the API has responded: got the problems %v, want none", got)
	}
	if c.Restored("a-uid") {
		t.Error("the API has responded, but the pod still counts as restored")
	}
}

func TestAge(t *testing.T) {
	const day = 24 * time.Hour
	tests := []struct {
		name    string
		passed  time.Duration // wall clock time since the last contact
		offline time.Duration // uptime without contact
		maxAge  time.Duration
		started bool
	}{
		{"young", day, 0, 0, true},
		{"just not too old", 7*day - time.Minute, 0, 0, true},
		{"too old", 7*day + time.Minute, 0, 0, false},
		{"too old for this node", 2 * day, 0, day, false},
		{"older is allowed", 30 * day, 0, 60 * day, true},
		{"for ever", 3000 * day, 3000 * day, -1, true},
		{"the clock went back", -20000 * day, 0, 0, true},
		{"the clock went back, and the node has run for long", -20000 * day, 8 * day, 0, false},
		{"the clock went back, and the node has run a little", -20000 * day, 6 * day, 0, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			w.online(pod("runs"), pod("stopped"), pod("ends", func(p *v1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: time.Now()} }))
			w.sync(w.checkpointer())
			writeJSON(t, w.disk, contactKey, contact{time.Now().Add(-tt.passed), tt.offline})
			w.boot()
			w.set(func() { w.runs = map[types.UID]bool{"runs-uid": true} })
			c := w.checkpointer(func(c *Config) { c.MaxAge = tt.maxAge })
			want := "ends runs stopped"
			if !tt.started {
				want = "ends runs" // running pods continue, and pods being deleted are still terminated
			}
			same(t, "restored", names(c.Restore(t.Context())), want)
			reported := strings.Contains(strings.Join(problems(c), "\n"), "not started: default/stopped. They start when the API server responds, or with a longer maxAge")
			same(t, "reported", reported, !tt.started)
		})
	}
	t.Run("not known", func(t *testing.T) {
		w := newWorld(t)
		w.online(pod("a"))
		w.sync(w.checkpointer())
		w.boot()
		w.disk.damage(contactKey, checkpointfile.ErrDamaged)
		c := w.checkpointer()
		same(t, "restored", names(c.Restore(t.Context())), "")
		if f := strings.Join(problems(c), "\n"); !strings.Contains(f, "an unknown time") || !strings.Contains(f, "Answer: cannot use its checkpoint") {
			t.Errorf("problems: %s", f)
		}
	})
}

func writeJSON(t *testing.T, d *disk, key checkpointfile.Key, object contact) {
	t.Helper()
	data := fmt.Appendf(nil, `{"answered":%q,"offlineNanoseconds":%d}`, object.LastContact.Format(time.RFC3339Nano), object.Offline)
	if err := d.Write(key, data); err != nil {
		t.Fatal(err)
	}
}

// TestContactIsWrittenRarely counts writes over hours with and without the API server.
func TestContactIsWrittenRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.online(pod("a"))
		stop := testkit.Run(t, w.checkpointer().Run)
		contactWrites := func() (n int) {
			for _, line := range w.disk.changes() {
				if line == "write Answer" {
					n++
				}
			}
			return n
		}
		stored := func() (a contact) {
			c := w.checkpointer()
			c.Restore(t.Context())
			return c.mu.restored.contact
		}
		for range 60 { // an hour
			time.Sleep(time.Minute)
			w.set(func() { w.lastContact = time.Now() })
		}
		if n := contactWrites(); n < 5 || n > 8 {
			t.Errorf("written %d times in an hour", n)
		}
		last := time.Now()
		time.Sleep(3 * time.Hour) // the API server is unreachable
		synctest.Wait()
		if n := contactWrites(); n < 15 || n > 20 {
			t.Errorf("written %d times in three hours", n)
		}
		switch a := stored(); {
		case a.LastContact.Sub(last).Abs() > time.Second:
			t.Errorf("last contact: got %v, want %v", a.LastContact, last)
		case a.Offline < 2*time.Hour+40*time.Minute || a.Offline > 3*time.Hour:
			t.Errorf("offline for %v, want about 3 hours", a.Offline)
		}
		stop()

		w.boot() // still unreachable: the earlier uptime counts
		checkpointer := w.checkpointer()
		checkpointer.Restore(t.Context())
		stop = testkit.Run(t, checkpointer.Run)
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		switch a := stored(); {
		case a.LastContact.Sub(last).Abs() > time.Second:
			t.Errorf("after a restart: last contact: got %v, want %v", a.LastContact, last)
		case a.Offline < 4*time.Hour+20*time.Minute || a.Offline > 5*time.Hour:
			t.Errorf("after a restart: offline for %v, want about 5 hours", a.Offline)
		}
		w.online(pod("a"))
		time.Sleep(time.Minute)
		synctest.Wait()
		if a := stored(); a.Offline != 0 || time.Since(a.LastContact) > 2*time.Minute {
			t.Errorf("the API is back: stored %v (%v)", a.LastContact, a.Offline)
		}
		stop()
	})
}

// TestDamage checks that an unreadable file affects only its object, is reported, and is rewritten
// once the API server delivers the object.
func TestDamage(t *testing.T) {
	for name, err := range map[string]error{
		"damaged": checkpointfile.ErrDamaged, "another key": checkpointfile.ErrKey, "no key": checkpointfile.ErrNoKey, "newer": checkpointfile.ErrNewer, "plain": checkpointfile.ErrPlain,
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.online(pod("a"), pod("b"))
			w.sync(w.checkpointer())
			w.boot()
			gone := checkpointfile.PodKey("default", "gone", "gone-uid")
			w.disk.damage(checkpointfile.PodKey("default", "a", "a-uid"), err)
			w.disk.damage(gone, err)
			w.disk.damage(refKey(secretRef), err)
			c := w.checkpointer()
			same(t, "restored", names(c.Restore(t.Context())), "b")
			if _, got := c.Object(secretRef); !errors.Is(got, err) {
				t.Errorf("the damaged object: %v", got)
			}
			if _, got := c.Object(configMapRef); got != nil {
				t.Errorf("the other object: %v", got)
			}
			got := strings.Join(problems(c), "\n")
			for _, want := range []string{"Pod default/a: cannot use its checkpoint: " + err.Error(), "Secret default/s: ", "Pod default/gone: "} {
				if !strings.Contains(got, want) {
					t.Errorf("problems lack %q:\n%s", want, got)
				}
			}
			same(t, "while the API is away", w.sync(c), []string(nil))

			w.online(pod("a"), pod("b"))
			changes := w.sync(c)
			slices.Sort(changes)
			same(t, "the API is back", changes, []string{"remove Pod default/gone", "write Pod default/a", "write Secret default/s"})
			same(t, "problems", problems(c), []string(nil))
		})
	}
}

// TestKeyIsLost checks that nothing is written or removed while the key is unusable, that this is
// reported, and that the checkpointer recovers.
func TestKeyIsLost(t *testing.T) {
	w := newWorld(t)
	w.online(pod("a"))
	w.sync(w.checkpointer())
	w.boot()
	w.disk.check = errors.New("checkpoint key: stat /k: no such file or directory")
	for _, f := range w.disk.files {
		w.disk.damage(f.Key, w.disk.check)
	}
	c := w.checkpointer()
	same(t, "restored", names(c.Restore(t.Context())), "")
	w.online(pod("b"))
	c.sync()
	same(t, "changes", w.disk.changes(), []string(nil))
	if got := strings.Join(problems(c), "\n"); !strings.Contains(got, "Checkpoint: cannot be updated: checkpoint key") {
		t.Errorf("problems: %s", got)
	}
	w.disk.mu.Lock()
	w.disk.check = nil
	w.disk.mu.Unlock()
	if got := w.sync(c); !slices.Contains(got, "write Pod default/b") || !slices.Contains(got, "remove Pod default/a") {
		t.Errorf("the key is back: %v", got)
	}
	same(t, "problems", problems(c), []string(nil))
}

// TestFullDisk checks that a failed write is reported and retried, and does not block other writes.
func TestFullDisk(t *testing.T) {
	w := newWorld(t)
	w.online(pod("a"))
	c := w.checkpointer()
	w.disk.failed = errFull
	c.sync()
	if got := problems(c); len(got) != 1 || !strings.Contains(got[0], "store Pod default/a: no space left on device") {
		t.Errorf("problems: %v", got)
	}
	w.disk.failed = nil
	same(t, "written", len(w.sync(c)), 7)
	same(t, "problems", problems(c), []string(nil))
}

// TestClaims checks that PersistentVolumes and their CSIDrivers are stored with the pods' claims,
// and retained while the claims have not been read.
func TestClaims(t *testing.T) {
	w := newWorld(t)
	p := pod("a", func(p *v1.Pod) {
		p.Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	})
	claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}}
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: "disks.example.com"}
	driverRef := podvolumes.Ref{Kind: podvolumes.RefCSIDriver, Name: "disks.example.com"}
	driver := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: driverRef.Name}}
	all := []podvolumes.Ref{claimRef, pvRef, driverRef}
	w.online(p)
	w.set(func() {
		w.objects = map[podvolumes.Ref]runtime.Object{claimRef: claim, pvRef: pv, driverRef: driver}
	})
	w.sync(w.checkpointer())
	w.boot()
	c := w.checkpointer()
	for _, ref := range all {
		if _, err := c.Object(ref); err != nil {
			t.Error(err)
		}
	}
	w.online(p) // the pods are known, but their objects are not yet
	w.set(func() { w.objects = nil })
	w.sync(c)
	for _, ref := range all {
		if _, err := c.Object(ref); err != nil {
			t.Error(err)
		}
	}
	w.set(func() { w.objects = map[podvolumes.Ref]runtime.Object{claimRef: claim} }) // the driver is not back yet
	w.sync(c)
	for _, ref := range all {
		if _, err := c.Object(ref); err != nil {
			t.Error(err)
		}
	}
	w.set(func() { w.objects = map[podvolumes.Ref]runtime.Object{claimRef: nil} })
	w.sync(c)
	for _, ref := range all {
		if _, err := c.Object(ref); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s of a claim that is gone: %v", ref, err)
		}
	}
}

// TestInlineDriver checks that the CSIDriver of an inline volume is retained as long as its pod.
func TestInlineDriver(t *testing.T) {
	w := newWorld(t)
	ref := podvolumes.Ref{Kind: podvolumes.RefCSIDriver, Name: "scratch.example.com"}
	w.online(pod("a", func(p *v1.Pod) {
		p.Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{CSI: &v1.CSIVolumeSource{Driver: ref.Name}}}}
	}))
	w.set(func() {
		w.objects = map[podvolumes.Ref]runtime.Object{ref: &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: ref.Name}}}
	})
	c := w.checkpointer()
	w.sync(c)
	object, err := c.Object(ref)
	switch driver, ok := object.(*storagev1.CSIDriver); {
	case err != nil:
		t.Error(err)
	case !ok:
		t.Errorf("got a %T, want a CSIDriver", object)
	case driver.Name != ref.Name:
		t.Errorf("name: got %q, want %q", driver.Name, ref.Name)
	}
	w.set(func() { w.pods = nil })
	w.sync(c)
	if _, err := c.Object(ref); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the pod is gone: %v", err)
	}
}

// TestRestoreWaitsForTheRuntime checks that no pod is skipped before the running pods are known.
func TestRestoreWaitsForTheRuntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.online(pod("a"))
		w.sync(w.checkpointer())
		w.boot()
		listed := time.Now().Add(3 * time.Second)
		c := w.checkpointer(func(c *Config) { c.RuntimeListed = func() bool { return time.Now().After(listed) } })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		same(t, "gave up", c.Restore(ctx), []*v1.Pod(nil))
		same(t, "restored", names(c.Restore(t.Context())), "a")
		if time.Now().Before(listed) {
			t.Error("it did not wait")
		}
	})
}

// TestRunCoalescesTriggers checks that Run syncs soon after a Trigger, coalesces many, and syncs
// once more when it stops.
func TestRunCoalescesTriggers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.online(pod("a"))
		c := w.checkpointer()
		stop := testkit.Run(t, c.Run)
		synctest.Wait()
		w.disk.changes()
		time.Sleep(1500 * time.Millisecond)
		for i := range 1000 { // a pod that changes 100 times a second
			w.set(func() {
				w.pods = []*v1.Pod{pod("a", func(p *v1.Pod) { p.Labels = map[string]string{"i": fmt.Sprint(i)} })}
			})
			c.Trigger()
			time.Sleep(10 * time.Millisecond)
		}
		synctest.Wait() // a sync may be due just now
		if n := len(w.disk.changes()); n < 5 || n > 15 {
			t.Errorf("%d writes in 10 s", n)
		}
		w.set(func() { w.pods = []*v1.Pod{pod("a", func(p *v1.Pod) { p.Labels = map[string]string{"i": "last"} })} })
		stop()
		same(t, "at the end", w.disk.changes(), []string{"write Pod default/a"})
	})
}

func TestNil(t *testing.T) {
	var c *Checkpointer
	c.Trigger()
	if got := c.Problems(); got != nil {
		t.Errorf("problems: %v", got)
	}
}

// TestRandom edits pods and objects, kills the kubelet at any write, and restarts it with and
// without the API server. The restored state must be the last stored one, each stored pod must have
// its objects, and in the end nothing else may remain.
func TestRandom(t *testing.T) {
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		w := newWorld(t)
		c := w.checkpointer()
		for range 30 {
			var pods []*v1.Pod
			for _, name := range []string{"a", "b", "c"} {
				if rnd.IntN(3) > 0 {
					pods = append(pods, pod(name, func(p *v1.Pod) { p.Labels = map[string]string{"v": fmt.Sprint(rnd.IntN(3))} }))
				}
			}
			w.online(pods...)
			w.set(func() {
				w.objects = map[podvolumes.Ref]runtime.Object{configMapRef: configMap(fmt.Sprint(rnd.IntN(3))), secretRef: secret("1")}
			})
			left := rnd.IntN(20)
			real := c.cfg.Store
			c.cfg.Store = &dying{storage: real, left: &left}
			c.sync()
			c.cfg.Store = real
			if rnd.IntN(3) == 0 { // a reboot without the API
				w.boot()
				c = w.checkpointer()
				for _, p := range c.Restore(t.Context()) {
					for _, ref := range podvolumes.Refs(p) {
						if _, err := c.Object(ref); err != nil {
							t.Fatalf("seed %d: pod %s: %v", seed, p.Name, err)
						}
					}
					if _, err := c.Token("default", "default", tokenRequest(string(p.UID))); err != nil {
						t.Fatalf("seed %d: pod %s: %v", seed, p.Name, err)
					}
				}
			}
			if rnd.IntN(3) == 0 {
				w.online(pods...)
				w.sync(c)
				w.boot()
				c = w.checkpointer()
				same(t, fmt.Sprintf("seed %d", seed), names(c.Restore(t.Context())), names(pods))
			}
		}
		w.online()
		w.set(func() { w.tokens = map[checkpointfile.Key]*authenticationv1.TokenRequest{} })
		w.sync(c)
		if len(w.disk.files) != 2 {
			t.Fatalf("seed %d: left behind: %v", seed, w.disk.files)
		}
	}
}

// dying is a store whose kubelet is killed after some changes; later changes are lost.
type dying struct {
	storage
	left *int
}

var errKilled = errors.New("killed")

func (d *dying) Write(key checkpointfile.Key, object []byte) error {
	*d.left--
	if *d.left < 0 {
		return errKilled
	}
	return d.storage.Write(key, object)
}

func (d *dying) Remove(file string) error {
	*d.left--
	if *d.left < 0 {
		return errKilled
	}
	return d.storage.Remove(file)
}
