package workload

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestOwnerThatCannotExistIsNoWorkload(t *testing.T) {
	itself := Key{"Pod", "web", "p"}
	for owner, want := range map[Key]Key{
		{Kind: "StatefulSet", Name: strings.Repeat("n", 253)}: {"StatefulSet", "web", strings.Repeat("n", 253)},
		{Kind: "StatefulSet", Name: strings.Repeat("n", 254)}: itself,
		{Kind: strings.Repeat("K", 64), Name: "db"}:           itself,
		{Kind: "StatefulSet", Name: "a/b"}:                    itself,
		{Kind: "ReplicaSet", Name: "..-"}:                     itself,
	} {
		ref := metav1.OwnerReference{Kind: owner.Kind, Name: owner.Name, Controller: new(true)}
		pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "web", Name: "p", OwnerReferences: []metav1.OwnerReference{ref}}}
		if got := Of(pod); got != want {
			t.Errorf("owner %v: got %v, want %v", owner, got, want)
		}
	}
}
