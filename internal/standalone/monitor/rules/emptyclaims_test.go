package rules

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestClaimStartedEmpty(t *testing.T) {
	claim := func(name string, age time.Duration, metadata string) string {
		return fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {namespace: default, name: %s, creationTimestamp: %q, %s},
			spec: {volumeName: pv-%[1]s}, status: {phase: Bound}}`, name, now.Add(-age).Format(time.RFC3339), metadata)
	}
	podOn := func(claim, phase string) string {
		return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {namespace: default, name: of-%s},
			spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: %[1]s}}]}, status: {phase: %s}}`, claim, phase)
	}
	set := func(name string) string {
		return fmt.Sprintf(`{apiVersion: apps/v1, kind: StatefulSet, metadata: {namespace: default, name: %s},
			spec: {replicas: 0, volumeClaimTemplates: [{metadata: {name: data}}]}}`, name)
	}
	const (
		month    = 30 * 24 * time.Hour
		release  = "annotations: {meta.helm.sh/release-name: wiki}"
		labels   = "labels: {app.kubernetes.io/name: postgres}"
		accepted = `annotations: {holdfast.dev/accept-contents: "true"}`
		idle     = `{apiVersion: apps/v1, kind: Deployment, metadata: {namespace: default, name: idle},
			spec: {replicas: 0, template: {spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: wiki-data}}]}}}}`
	)
	db := func(age time.Duration, metadata string, others ...string) []string {
		return append(others, set("db"), claim("data-db-0", age, metadata), podOn("data-db-0", "Running"))
	}
	wiki := func(phase string, others ...string) []string {
		return append(others, claim("wiki-files", time.Hour, release), podOn("wiki-files", phase))
	}
	earlier := claim("data-postgres-0", month, "")
	unfilled := lifecycle.Status{PV: "pv-data-db-0", State: lifecycle.StateBound, Unfilled: true}
	retained := func(name string) lifecycle.Status {
		return lifecycle.Status{PV: "pv-old", Claim: name, State: lifecycle.StateReleased}
	}

	for name, test := range map[string]struct {
		objects []string
		disk    lifecycle.Status
		want    string // part of the message; empty if there is no problem
	}{
		"renamed StatefulSet":      {objects: db(time.Hour, "", earlier), want: "data-postgres-0"},
		"renamed template":         {objects: db(time.Hour, "", claim("files-db-0", month, "")), want: "files-db-0"},
		"both renamed":             {objects: db(time.Hour, labels, claim("a-b-0", month, labels)), want: "a-b-0"},
		"renamed chart claim":      {objects: wiki("Running", claim("wiki-data", month, release)), want: "wiki-data"},
		"retained chart volume":    {objects: wiki("Running"), disk: retained("default/wiki-data"), want: "pv-old"},
		"retained under that name": {objects: db(time.Hour, ""), disk: retained("default/data-db-0"), want: "pv-old"},
		"failed import":            {objects: db(month, ""), disk: unfilled, want: "import"},

		"failed import, accepted":   {objects: db(month, accepted), disk: unfilled},
		"renamed, accepted":         {objects: db(time.Hour, accepted, earlier)},
		"no longer new":             {objects: db(newClaimPeriod, "", earlier)},
		"created by a wrong clock":  {objects: db(-month, "", earlier)},
		"recovered data":            {objects: db(time.Hour, "annotations: {holdfast.dev/recover-volume: pvc-1}", earlier)},
		"a set that is scaled down": {objects: db(time.Hour, "", earlier, set("postgres"))},
		"another replica":           {objects: db(time.Hour, labels, claim("data-postgres-1", month, labels))},
		"the other claim is newer":  {objects: db(time.Hour, "", claim("data-postgres-0", time.Minute, ""))},
		"an unrelated claim":        {objects: wiki("Running", claim("photos", month, ""))},
		"another namespace":         {objects: db(time.Hour, ""), disk: retained("other/data-db-0")},
		"a pod uses the other":      {objects: wiki("Running", claim("wiki-data", month, release), podOn("wiki-data", "Succeeded"))},
		"a workload needs it":       {objects: wiki("Running", claim("wiki-data", month, release), idle)},
		"no pod has started":        {objects: wiki("Pending", claim("wiki-data", month, release))},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, test.objects...)
			in.Disks = []lifecycle.Status{test.disk}
			var got string
			for _, p := range Evaluate(in) {
				if p.Code == health.ClaimStartedEmpty && p.Severity == health.Warning {
					got += p.Message
				}
			}
			if (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
