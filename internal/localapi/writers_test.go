package localapi

import (
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

func TestHeavyWriters(t *testing.T) {
	for name, tc := range map[string]struct {
		every, during, rest time.Duration
		want                string
	}{
		"a lock in a ConfigMap": {2 * time.Second, time.Hour, 0, "operator writes configmaps 1800 times an hour"},
		"an installation":       {time.Second, 15 * time.Minute, 0, ""},
		"a report each minute":  {time.Minute, time.Hour, 0, ""},
		"it has stopped":        {2 * time.Second, time.Hour, writePeriod, ""},
		"long ago":              {2 * time.Second, time.Hour, 24 * time.Hour, ""},
	} {
		var w writers
		now := time.Now()
		for end := now.Add(tc.during); now.Before(end); now = now.Add(tc.every) {
			w.add(writer{"operator", "configmaps"}, now)
		}
		if got := strings.Join(w.heavy(now.Add(tc.rest)), "; "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestRenewalsAreWatchedButNotWritten(t *testing.T) {
	s := start(t, nil)
	kubeconfig, err := s.AdminKubeconfig()
	if err != nil {
		t.Fatal(err)
	}
	external, err := clientcmd.RESTConfigFromKubeConfig(kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	leases := kubernetes.NewForConfigOrDie(external).CoordinationV1().Leases("default")
	lease, err := leases.Create(t.Context(), &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Name: "operator"},
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: new("a"), RenewTime: new(metav1.NowMicro())},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	w, err := leases.Watch(t.Context(), metav1.ListOptions{ResourceVersion: lease.ResourceVersion})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()

	for _, holder := range []string{"a", "a", "a", "b", "b"} {
		lease.Spec.HolderIdentity = &holder
		lease.Spec.RenewTime = new(metav1.NowMicro())
		if lease, err = leases.Update(t.Context(), lease, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		event := <-w.ResultChan()
		if got, ok := event.Object.(*coordinationv1.Lease); !ok || got.ResourceVersion != lease.ResourceVersion {
			t.Fatalf("the watch got %v, want version %s", event, lease.ResourceVersion)
		}
	}

	s.writers.mu.Lock()
	defer s.writers.mu.Unlock()
	writes := 0
	for _, count := range s.writers.counts[0] {
		writes += count
	}
	if writes != 2 {
		t.Errorf("got the writes %v, want the creation and the change of holder", s.writers.counts[0])
	}
}
