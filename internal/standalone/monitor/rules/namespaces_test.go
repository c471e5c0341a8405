package rules

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Each case has an object that causes a problem of another object in the namespace ns. From another
// namespace, the same object must change nothing there.
func TestReferencesStayInTheirNamespace(t *testing.T) {
	failedJob := object("batch/v1", "Job", "once", "", `status: {conditions: [{type: Failed, status: "True", reason: BackoffLimitExceeded}]}`)
	expiry := object("v1", "Event", "e", "", "involvedObject: {kind: Job, namespace: ns, name: migrate}, reason: BackoffLimitExceeded, lastTimestamp: "+at("11:58"))

	for name, tc := range map[string]struct {
		own      []string
		referrer string
	}{
		"a crashing pod":            {[]string{deployment(""), replicaSet}, pod("a", ofWeb, crashing)},
		"the failed pod of a Job":   {[]string{failedJob}, pod("a", owned("Job", "once"), "phase: Failed, "+container("state: {terminated: {exitCode: 3}}"))},
		"an Event of a controller":  {[]string{deployment(""), replicaSet}, event("web-1", "FailedCreate", "11:58", "forbidden")},
		"an Event of a pod":         {[]string{pod("p", "", unready("11:55"))}, event("p", "FailedMount", "11:59", "no volume")},
		"an Event of a deleted Job": {nil, expiry},
	} {
		t.Run(name, func(t *testing.T) {
			problemsWith := func(more ...string) string {
				in := input(t, append(more, tc.own...)...)
				in.DeclaredJobs = []health.Object{{Kind: "Job", Namespace: "ns", Name: "migrate"}}
				var lines []string
				for _, p := range Evaluate(in) {
					if p.Object.Namespace == "ns" {
						lines = append(lines, p.Summary())
					}
				}
				return strings.Join(lines, "\n")
			}

			want := problemsWith()
			if got := problemsWith(tc.referrer); got == want {
				t.Fatalf("in the same namespace the object has no effect: got %q", got)
			}
			if got := problemsWith(strings.Replace(tc.referrer, "namespace: ns", "namespace: guest", 1)); got != want {
				t.Errorf("from another namespace: got %q, want %q", got, want)
			}
		})
	}
}
