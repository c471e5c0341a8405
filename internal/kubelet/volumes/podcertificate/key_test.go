package podcertificate

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// request requests n certificates for a new pod, and returns the error for the last certificate. The pod's UID
// serves as the key type, so that a test can tell whose key is generated.
func (w *world) request(uid types.UID, n int) (err error) {
	pod := podOf(uid)
	volume := pod.Spec.Volumes[1].Projected
	volume.Sources[1].PodCertificate.KeyType = string(uid)
	volume.Sources = slices.Repeat([]v1.VolumeProjection{volume.Sources[1]}, n)
	for i := range n {
		_, err = w.PodCertificate(w.t.Context(), pod, "tls", i)
	}
	synctest.Wait()
	return err
}

func TestPodsTakeTurnsToGenerateKeys(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		started := make(chan string, 20)
		finish := make(chan struct{})
		defer close(finish)
		w.generateKey = func(pod string) (privateKey, error) {
			started <- pod
			<-finish
			return generateKey("ED25519")
		}
		for _, pod := range []types.UID{"a", "released", "b"} {
			if err := w.request(pod, 3); !errors.Is(err, errPending) {
				t.Fatal(err)
			}
		}
		w.Release("released")

		var order []string
		for range 6 {
			synctest.Wait()
			if len(started) != 1 {
				t.Fatalf("%d keys are being generated after %v", len(started), order)
			}
			order = append(order, <-started)
			finish <- struct{}{}
		}
		if got := strings.Join(order, " "); got != "a b a b a b" {
			t.Errorf("keys were generated for %s", got)
		}
	})
}

func TestKeyIsKeptUntilIssued(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		var keys atomic.Int32
		w.generateKey = func(keyType string) (privateKey, error) {
			keys.Add(1)
			return generateKey(keyType)
		}
		w.fail(errors.New("away"))
		w.has(podOf("1"))
		time.Sleep(time.Minute)
		w.fail(nil)
		time.Sleep(2 * time.Minute)
		w.issue("first")
		if n := keys.Load(); n != 1 {
			t.Errorf("%d keys for one certificate", n)
		}

		time.Sleep(time.Hour + maxJitter)
		w.issue("second")
		if n := keys.Load(); n != 2 {
			t.Errorf("%d keys for two certificates", n)
		}
	})
}
