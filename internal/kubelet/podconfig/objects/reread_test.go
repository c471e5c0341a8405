package objects

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

// wantGets checks how often ConfigMaps were read since the last call, and that none was listed or
// watched.
func (w *world) wantGets(before *int, want int) {
	w.t.Helper()
	synctest.Wait()
	n := w.called("get configmaps")
	if got := n - *before; got != want {
		w.t.Errorf("%d reads of ConfigMaps, want %d", got, want)
	}
	*before = n
	if n := w.called("list configmaps") + w.called("watch configmaps"); n != 0 {
		w.t.Errorf("%d lists and watches of ConfigMaps", n)
	}
}

func TestCacheStrategy(t *testing.T) {
	runWith(t, Config{Strategy: kubeletconfig.TTLCacheChangeDetectionStrategy}, func(_ *testing.T, w *world) {
		w.put("cm", "1", false)
		gets := w.called("get configmaps")
		w.store.Acquire(podOf("p1", "cm"))
		w.wantValue("cm", "1")
		w.wantNotified("p1")
		w.put("cm", "2", false)
		w.wantNotified()
		w.wantValue("cm", "1")
		w.wantGets(&gets, 1)
		time.Sleep(time.Minute) // in fake time: the entry has expired
		w.wantNotified("p1")
		w.wantValue("cm", "2")
		w.wantGets(&gets, 1)

		// A new pod sees the current version and shares later reads.
		w.put("cm", "3", false)
		w.store.Acquire(podOf("p2", "cm"))
		w.wantValue("cm", "3")
		w.wantGets(&gets, 1)
		if notified := w.notified(); len(notified) != 2 {
			w.t.Errorf("notified %v, want both pods", notified)
		}
		w.store.Acquire(podOf("p2", "cm")) // already acquired
		w.wantGets(&gets, 0)

		w.fail(errors.New("no route"))
		time.Sleep(5 * time.Minute)
		w.wantProblems("ConfigMap ns/cm")
		w.wantValue("cm", "3")
		w.fail(nil)
		time.Sleep(time.Minute)
		w.wantProblems()

		w.store.Release("p1")
		w.store.Release("p2")
		gets = w.called("get configmaps")
		time.Sleep(10 * time.Minute)
		w.wantGets(&gets, 0)
	})
}

// TestCacheRereadsAfterHold adds a pod while an older request is in flight.
func TestCacheRereadsAfterHold(t *testing.T) {
	runWith(t, Config{Strategy: kubeletconfig.TTLCacheChangeDetectionStrategy}, func(t *testing.T, w *world) {
		w.put("cm", "1", false)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantValue("cm", "1")
		w.put("cm", "2", false)
		slow := make(chan struct{})
		state := func(value string) *v1.ConfigMap {
			return &v1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "cm", UID: "cm", ResourceVersion: value}, Data: map[string]string{"k": value},
			}
		}
		w.respondOnce(func() runtime.Object {
			<-slow
			w.respondOnce(func() runtime.Object {
				time.Sleep(time.Millisecond) // a reader that accepted the first response would have returned by then
				return state("2")
			})
			return state("1")
		})
		time.Sleep(time.Minute)
		synctest.Wait() // the slow request is in flight
		w.store.Acquire(podOf("p2", "cm"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		time.AfterFunc(time.Millisecond, func() { close(slow) })
		cm, err := w.store.GetConfigMap(ctx, "ns", "cm")
		if err != nil || cm.Data["k"] != "2" {
			t.Errorf("got %v, %v, want the response to a request sent after Acquire", cm, err)
		}
	})
}

func TestGetStrategy(t *testing.T) {
	runWith(t, Config{Strategy: kubeletconfig.GetChangeDetectionStrategy}, func(_ *testing.T, w *world) {
		w.put("cm", "1", false)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantNotified("p1")
		gets := w.called("get configmaps")
		w.wantValue("cm", "1")
		w.put("cm", "2", false)
		w.wantValue("cm", "2")
		w.wantGets(&gets, 2)
		time.Sleep(time.Minute)
		w.wantNotified("p1") // so that its volume gets the change, too
		w.wantGets(&gets, 1)

		w.fail(errors.New("no route"))
		w.wantValue("cm", "2")
		w.fail(nil)
		if err := w.api.CoreV1().ConfigMaps("ns").Delete(w.t.Context(), "cm", metav1.DeleteOptions{}); err != nil {
			w.t.Fatal(err)
		}
		w.wantValue("cm", "")
	})
}

// TestImmutableIsReadOnce checks that an immutable object does not expire.
func TestImmutableIsReadOnce(t *testing.T) {
	runWith(t, Config{Strategy: kubeletconfig.TTLCacheChangeDetectionStrategy}, func(_ *testing.T, w *world) {
		w.put("cm", "1", true)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantValue("cm", "1")
		gets := w.called("get configmaps")
		time.Sleep(time.Hour)
		w.wantValue("cm", "1")
		w.wantGets(&gets, 0)
	})
}

func TestAge(t *testing.T) {
	age := func() time.Duration { return 5 * time.Minute }
	runWith(t, Config{Strategy: kubeletconfig.TTLCacheChangeDetectionStrategy, Age: age}, func(_ *testing.T, w *world) {
		w.put("cm", "1", false)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantValue("cm", "1")
		gets := w.called("get configmaps")
		time.Sleep(5*time.Minute - time.Second)
		w.wantGets(&gets, 0)
		time.Sleep(time.Second)
		w.wantGets(&gets, 1)
	})
}
