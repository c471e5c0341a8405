package rules

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestAllProblemsOfOneObjectAreReported(t *testing.T) {
	const perObject = 60
	in := input(t)
	for _, name := range []string{"a", "b"} {
		for i := range perObject {
			ingress := health.Object{Kind: "Ingress", Namespace: "ns", Name: name}
			in.Reported = append(in.Reported, health.Problem{Code: health.IngressCertificateMissing, Object: ingress, Field: fmt.Sprint(i)})
		}
	}
	if got := len(Evaluate(in)); got != 2*perObject {
		t.Errorf("got %d problems, want %d", got, 2*perObject)
	}
}
