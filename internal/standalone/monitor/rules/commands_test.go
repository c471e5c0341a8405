package rules

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An owner reference's kind and name are free text, which a pod's author chooses.
func TestCommandQuotesFields(t *testing.T) {
	for object, want := range map[health.Object]string{
		{Kind: "Job", Namespace: "ns", Name: "a;touch /marker"}:  `"kubectl describe job 'a;touch /marker' -n ns"`,
		{Kind: "$(id)", Namespace: "ns", Name: "a"}:              `"kubectl describe '$(id)' a -n ns"`,
		{Kind: "Job", Namespace: "ns", Name: "--kubeconfig=/my"}: `"kubectl describe job -n ns -- --kubeconfig=/my"`,
	} {
		if got := newEvaluation(input(t)).command("describe", object); string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
