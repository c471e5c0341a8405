package podsource

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A model is a receiver's state: the version of each pod, by UID.
type model map[types.UID]string

// take applies a delivery and returns an error if it is inconsistent.
func (m model) take(d desired.Delivery) error {
	if d.Kind == desired.Full {
		clear(m)
		if len(d.Removed) > 0 {
			return fmt.Errorf("a full set removes %v", d.Removed)
		}
	}
	for _, uid := range d.Removed {
		if _, ok := m[uid]; !ok {
			return fmt.Errorf("%s is removed but was never delivered", uid)
		}
		delete(m, uid)
	}
	for _, p := range d.Pods {
		if d.Kind == desired.Delta && m[p.UID] == p.ResourceVersion {
			return fmt.Errorf("%s is delivered again in the same version", p.UID)
		}
		m[p.UID] = p.ResourceVersion
	}
	names := map[types.NamespacedName]types.UID{}
	for uid := range m {
		name := types.NamespacedName{Name: string(uid[:1])}
		if other, twice := names[name]; twice {
			return fmt.Errorf("%s and %s have one name", uid, other)
		}
		names[name] = uid
	}
	return nil
}

// checkPending applies steps to a pending and to a model that gets every full set, while a receiver
// occasionally takes a delivery.
func checkPending(steps []byte) error {
	p, there, receiver := newPending(), map[string]*corev1.Pod{}, model{}
	version := 0
	put := func(name string, uid types.UID) {
		version++
		pod := &corev1.Pod{}
		pod.Name, pod.UID, pod.ResourceVersion = name, uid, fmt.Sprint(version)
		there[name] = pod
	}
	receive := func() error {
		d, ok := p.take("api")
		if !ok {
			return nil
		}
		return receiver.take(d)
	}
	seen := false
	for i, step := range steps {
		name := string(rune('a' + step>>4&3))
		old := there[name]
		switch what := step & 15; {
		case !seen || what == 0: // a full set in which pods were added, changed and removed
			seen = true
			if step>>6&1 == 1 {
				delete(there, name)
			} else {
				put(name, types.UID(fmt.Sprintf("%s-%d", name, i)))
			}
			var all []*corev1.Pod
			for _, pod := range there {
				all = append(all, pod)
			}
			p.replace(all)
		case what < 5 && old == nil:
			put(name, types.UID(fmt.Sprintf("%s-%d", name, i)))
			p.set(there[name])
		case what < 8 && old != nil:
			put(name, old.UID)
			p.set(there[name])
		case what < 12 && old != nil:
			delete(there, name)
			p.remove(old.UID)
		case what < 14:
			if err := receive(); err != nil {
				return err
			}
		}
		if got := p.count(); got != len(there) {
			return fmt.Errorf("counts %d pods, want %d", got, len(there))
		}
	}
	if err := receive(); err != nil {
		return err
	}
	want := model{}
	for _, pod := range there {
		want[pod.UID] = pod.ResourceVersion
	}
	if !maps.Equal(receiver, want) {
		return fmt.Errorf("in the end (-got +want):\n%s", cmp.Diff(receiver, want))
	}
	if d, ok := p.take("api"); ok {
		return fmt.Errorf("there is more: %s", say(d))
	}
	return nil
}

// FuzzPending checks that the receiver converges on the state that full sets would give, however
// slow it is, and gets no redundant changes.
func FuzzPending(f *testing.F) {
	f.Add([]byte{0, 12, 1, 8, 1, 12, 0x11, 5, 9, 0x18, 13})
	f.Fuzz(func(t *testing.T, steps []byte) {
		if err := checkPending(steps); err != nil {
			t.Error(err)
		}
	})
}

func TestPendingRandom(t *testing.T) {
	seed := testkit.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	for range 2000 {
		steps := make([]byte, random.IntN(200))
		for i := range steps {
			steps[i] = byte(random.Uint32())
		}
		if err := checkPending(steps); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
