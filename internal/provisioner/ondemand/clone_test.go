package ondemand

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// copyFiles is a [Config.Clone] for a source that does not change.
func copyFiles(ctx context.Context, r CloneRequest) ([]string, error) {
	return nil, r.Pool.Import(ctx, r.Name, r.Record, r.Quota, func(dir string) error { return os.CopyFS(dir, os.DirFS(r.Source)) })
}

func withSource(claim *corev1.PersistentVolumeClaim, source string) *corev1.PersistentVolumeClaim {
	claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: source}
	return claim
}

// startWithSource starts a node of 10 MiB whose bound claim "source" has 1 MiB, and a file.
func startWithSource(t *testing.T, clone func(context.Context, CloneRequest) ([]string, error)) (singleNode, dirpool.Class) {
	class := dirpool.Class{HostDir: t.TempDir(), Capacity: new(resource.MustParse("10Mi"))}
	source := assignedClaim("source", "1Mi")
	n := startSingleNodeWith(t, Config{Clone: clone}, class, source)
	source.Spec.VolumeName = volumeName(source)
	_, err := n.client.CoreV1().PersistentVolumeClaims(source.Namespace).Update(t.Context(), source, metav1.UpdateOptions{})
	testkit.Must(t, err)
	testkit.WriteFile(t, filepath.Join(class.HostPath(dirName(source)), "file"), "data")
	return n, class
}

func (n singleNode) addClaim(t *testing.T, claim *corev1.PersistentVolumeClaim) {
	t.Helper()
	testkit.Must(t, n.client.Tracker().Add(claim))
	settle()
}

// clonePV returns the PersistentVolume of a claim, or nil.
func (n singleNode) clonePV(t *testing.T, claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	pv, err := n.client.CoreV1().PersistentVolumes().Get(t.Context(), volumeName(claim), metav1.GetOptions{})
	if err != nil {
		return nil
	}
	return pv
}

func TestCloneWaitsAndSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isQuiet atomic.Bool
		n, class := startWithSource(t, func(ctx context.Context, r CloneRequest) ([]string, error) {
			if !isQuiet.Load() {
				return nil, errors.New("its files keep changing")
			}
			return copyFiles(ctx, r)
		})
		clone := withSource(assignedClaim("clone", "1Mi"), "source")
		stranger := withSource(assignedClaim("stranger", "1Mi"), "source")
		stranger.Namespace = "other"
		crossing := assignedClaim("crossing", "1Mi")
		crossing.Namespace = "other"
		crossing.Spec.DataSourceRef = &corev1.TypedObjectReference{Kind: "PersistentVolumeClaim", Name: "source", Namespace: new("default")}
		waiting := map[*corev1.PersistentVolumeClaim]string{
			clone:    "keep changing",
			stranger: "namespace other has no such claim",
			crossing: "its own namespace",
			withSource(assignedClaim("large", "20Mi"), "source"): "insufficient capacity",
			withSource(assignedClaim("itself", "1Mi"), "itself"): "no volume yet",
		}
		for claim := range waiting {
			n.addClaim(t, claim)
		}
		check := func() {
			t.Helper()
			time.Sleep(2 * syncPeriod)
			synctest.Wait()
			reasons := map[string]string{}
			for _, e := range n.Entries() {
				reasons[e.Claim] = e.Reason
			}
			for claim, why := range waiting {
				if got := reasons[claimKey(claim)]; !strings.Contains(got, why) || n.clonePV(t, claim) != nil {
					t.Errorf("%s: got %q, want no volume because of %q", claim.Name, got, why)
				}
			}
		}
		check()

		isQuiet.Store(true)
		delete(waiting, clone)
		check()
		if pv := n.clonePV(t, clone); pv == nil || pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
			t.Errorf("got %v, want a PersistentVolume with the policy of the class", pv)
		}
		if data, err := os.ReadFile(filepath.Join(class.HostPath(dirName(clone)), "file")); string(data) != "data" {
			t.Errorf("got %q and %v, want the source's file", data, err)
		}
	})
}

func TestCloneInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, class := startWithSource(t, func(ctx context.Context, r CloneRequest) ([]string, error) {
			return nil, r.Pool.Import(ctx, r.Name, r.Record, r.Quota, func(string) error {
				<-ctx.Done()
				return ctx.Err()
			})
		})
		clone := withSource(assignedClaim("clone", "6Mi"), "source")
		n.addClaim(t, clone)
		time.Sleep(2 * syncPeriod)
		n.addClaim(t, assignedClaim("other", "6Mi"))
		if got := n.entry("clone"); got.State != lifecycle.StateOffered || !strings.Contains(got.Reason, "being cloned") || n.clonePV(t, clone) != nil {
			t.Errorf("got %+v, want a clone in progress without a PersistentVolume", got)
		}
		if got := n.entry("other"); !strings.Contains(got.Reason, "insufficient capacity") {
			t.Errorf("got %+v, want the capacity to be the clone's", got)
		}

		testkit.Must(t, n.client.CoreV1().PersistentVolumeClaims(clone.Namespace).Delete(t.Context(), clone.Name, metav1.DeleteOptions{}))
		settle()
		contents, err := class.Pool().Read()
		testkit.Must(t, err)
		if len(contents.Volumes) != 2 || contents.Volumes[dirName(clone)] != nil || len(contents.Purging) > 0 {
			t.Errorf("got %+v, want only the source and the other claim", contents)
		}
	})
}
