package customstatus

import (
	"fmt"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"
)

var certificates = schema.ParseGroupResource("certificates.cert-manager.io")

func TestParse(t *testing.T) {
	const (
		ofFile  = `labels: {holdfast.dev/manifest: folder}, creationTimestamp: "2026-01-01T01:00:00Z"`
		ofChart = `annotations: {meta.helm.sh/release-name: db}`
		unready = `status: {conditions: [{type: Ready, status: "False", message: "no\nissuer", lastTransitionTime: "2026-01-01T02:00:00Z"}]}`
	)
	stalled := func(message, ofReady string) string {
		return fmt.Sprintf(`status: {conditions: [{type: Stalled, status: "True", message: %q}, {type: Ready, status: "False", message: %q}]}`, message, ofReady)
	}
	for name, tc := range map[string]struct{ meta, rest, want string }{
		"from a file":     {ofFile, unready, "unready since 2: no issuer"},
		"from a chart":    {ofChart, unready, "unready since 2: no issuer"},
		"from kubectl":    {"", unready, "unready since 2: no issuer"},
		"from Flux":       {"labels: {kustomize.toolkit.fluxcd.io/name: apps}", unready, "unready since 2: no issuer"},
		"ready":           {ofFile, `status: {conditions: [{type: Ready, status: "True"}]}`, ""},
		"reconciling":     {ofFile, `status: {conditions: [{type: Ready, status: Unknown}]}`, "unknown since 1"},
		"no status":       {ofFile, "", ""},
		"suspended":       {ofFile, "spec: {suspend: true}, " + unready, ""},
		"being deleted":   {ofFile + `, deletionTimestamp: "2026-01-01T03:00:00Z", finalizers: [a/b]`, unready, "pending since 3: its deletion waits for the finalizer a/b"},
		"edit not seen":   {ofFile + `, generation: 2, managedFields: [{time: "2026-01-01T05:00:00Z"}]`, "status: {observedGeneration: 1}", "pending since 5: its controller has not seen its last edit"},
		"edit seen":       {ofFile + ", generation: 2", "status: {observedGeneration: 2}", ""},
		"observed a hash": {ofFile + ", generation: 2", "status: {observedGeneration: f00}", ""},
		"in progress":     {ofFile, `status: {conditions: [{type: Reconciling, status: "True", reason: Waiting}]}`, "pending since 1: its controller is still reconciling it: Waiting"},
		"derived":         {ofFile + ", ownerReferences: [{apiVersion: cert-manager.io/v1, controller: true}]", unready, ""},
		"of an Ingress":   {ofFile + ", ownerReferences: [{apiVersion: networking.k8s.io/v1, controller: true}]", unready, "unready since 2: no issuer"},
		"stalled":         {ofFile, `status: {conditions: [{type: Stalled, status: "True", reason: RetriesExceeded}]}`, "stalled since 1: RetriesExceeded"},
		"gave up":         {ofFile, stalled("2 attempts failed", "invalid port"), "stalled since 1: 2 attempts failed: invalid port"},
		"the same cause":  {ofFile, stalled("invalid port", "invalid port"), "stalled since 1: invalid port"},
		"a longer cause":  {ofFile, stalled("invalid port", "cannot apply: invalid port"), "stalled since 1: cannot apply: invalid port"},
		"unusual types":   {ofFile, "spec: {suspend: never}, " + unready, "unready since 2: no issuer"},
		"unusual status":  {ofFile, "status: {conditions: {Ready: false}}", ""},
		"a later renewal": {ofFile, `status: {renewalTime: "2026-01-01T04:00:00Z"}`, "renewal at 4"},
	} {
		data, err := yaml.YAMLToJSON(fmt.Appendf(nil, "{kind: Certificate, metadata: {name: web, %s}, %s}", tc.meta, tc.rest))
		if err != nil {
			t.Fatal(err)
		}
		var got string
		switch r, ok := parse(certificates, data); {
		case !ok:
		case r.Stalled:
			got = fmt.Sprintf("stalled since %d: %s", r.Since.Hour(), r.Cause)
		case r.Pending:
			got = fmt.Sprintf("pending since %d: %s", r.Since.Hour(), r.Cause)
		case r.Unknown:
			got = fmt.Sprintf("unknown since %d", r.Since.Hour())
		case r.Unready:
			got = fmt.Sprintf("unready since %d: %s", r.Since.Hour(), r.Cause)
		default:
			got = fmt.Sprintf("renewal at %d", r.Renewal.Hour())
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestContinueFailures(t *testing.T) {
	first := time.Date(2026, 1, 1, 1, 0, 0, 0, time.UTC)
	later := first.Add(time.Hour)
	failed := Resource{Unready: true, Since: first, Cause: "no issuer"}
	failedAgain := Resource{Unready: true, Since: later, Cause: "no issuer"}
	reconciling := Resource{Unknown: true, Since: later, Cause: "in progress"}
	for name, tc := range map[string]struct{ before, now, want Resource }{
		"retries":              {failed, reconciling, failed},
		"fails again":          {failed, failedAgain, failed},
		"has recovered":        {failed, Resource{Renewal: later}, Resource{Renewal: later}},
		"reconciles again":     {Resource{Unknown: true, Since: first}, reconciling, reconciling},
		"fails the first time": {Resource{Renewal: later}, failedAgain, failedAgain},
	} {
		now := []Resource{tc.now}
		continueFailures([]Resource{tc.before}, now)
		if now[0] != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, now[0], tc.want)
		}
	}
}
