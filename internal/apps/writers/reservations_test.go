package writers

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

func TestObsoleteReservations(t *testing.T) {
	n := newNode(t)
	n.write(database("db"))
	reserve := func(namespace, name, claim string) reservation {
		return reservation{workload.Key{Kind: kindDeployment, Namespace: namespace, Name: name}, poddata.Claim(namespace, claim)}
	}
	current, former, deleted := reserve("default", "db", "data"), reserve("default", "db", "old"), reserve("user", "db", "data")

	got := n.arbiter.newReader().obsolete(t.Context(), reservations{current, former, deleted}, "default")
	if want := (reservations{former, deleted}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A pod waits for the search for obsolete reservations. Allocations stand for its work.
func TestStartIgnoresTheSizeOfOtherNamespaces(t *testing.T) {
	const replicas, mounts = 1000, 10
	n := newNode(t)
	set := parse(t, database("large", asStatefulSet))[0].Object.(*appsv1.StatefulSet)
	set.Namespace, set.Spec.Replicas = "user", new(int32(replicas))
	set.Spec.VolumeClaimTemplates = make([]v1.PersistentVolumeClaim, 1)
	c := &set.Spec.Template.Spec.Containers[0]
	for i := range mounts {
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "v", SubPath: fmt.Sprint(i)})
	}
	n.put(set)

	var reserved reservations
	for _, data := range poddata.Written(set.Namespace, poddata.ReplicaSpec(set, 0)) {
		reserved = append(reserved, reservation{podSetOf(set).key, data})
	}
	allocations := testing.AllocsPerRun(1, func() {
		if got := n.arbiter.newReader().obsolete(t.Context(), slices.Clone(reserved), "default"); len(got) > 0 {
			t.Errorf("got %v, want none", got)
		}
	})
	if allocations >= replicas {
		t.Errorf("got %v allocations, want fewer than the replicas", allocations)
	}
}

func TestStartsReadOnlyTheirOwnWorkloads(t *testing.T) {
	n := newNode(t)
	var requests []int
	for i := range 10 {
		name := fmt.Sprint("db", i)
		n.write(database(name, []string{"claimName: data", "claimName: " + name}))
		n.client.ClearActions()
		n.run(name)
		requests = append(requests, len(n.client.Actions()))
	}
	if slices.Max(requests) > requests[0] || len(n.arbiter.store.reservations()) != len(requests) {
		t.Errorf("got the requests %v for the reservations %v, want no more than for the first", requests, n.arbiter.store.reservations())
	}
}
