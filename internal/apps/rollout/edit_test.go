package rollout

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAffected(t *testing.T) {
	plain, user := web("web:1", "", ""), web("web:1", usesGreeting, "")
	renamed := strings.Replace(plain, "name: web", "name: site", 1)
	for name, tc := range map[string]struct {
		before, after, others []string
		want                  string
	}{
		"an image":            {before: []string{plain}, after: []string{web("web:2", "", "")}, want: "web"},
		"replicas":            {before: []string{plain}, after: []string{strings.Replace(plain, "spec: {", "spec: {replicas: 2, ", 1)}, want: "web"},
		"a new workload":      {after: []string{plain}, want: "web"},
		"a ConfigMap":         {before: []string{user, settings("a: b")}, after: []string{user, settings("a: c")}, want: "web"},
		"an unused ConfigMap": {before: []string{plain, settings("a: b")}, after: []string{plain, settings("a: c")}},
		"a user elsewhere":    {before: []string{settings("a: b")}, others: []string{user}, want: "web"},
		"a rename":            {before: []string{plain}, after: []string{renamed}, want: "site"},
		"another kind":        {before: []string{plain}, after: []string{strings.Replace(plain, "Deployment", "StatefulSet", 1)}, want: "web"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, tc.before...), After: parse(t, tc.after...), Others: parse(t, tc.others...)}
			var got []string
			for _, d := range edit.Affected() {
				got = append(got, d.Key.Name)
			}
			if diff := cmp.Diff(tc.want, strings.Join(got, " ")); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestNeeds(t *testing.T) {
	const claim = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"
	set := strings.NewReplacer("Deployment", "StatefulSet", "spec: {selector",
		"spec: {volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}], selector")
	for name, tc := range map[string]struct{ doc, want string }{
		"a key":                      {web("w", usesGreeting, ""), "containers[0].env[0].valueFrom settings; containers[0].env[0].valueFrom settings greeting"},
		"a Secret":                   {web("w", "envFrom: [{secretRef: {name: a, optional: true}}, {secretRef: {name: b}}]", ""), "containers[0].envFrom[1] b"},
		"an item":                    {web("w", mount, "volumes: [{name: v, secret: {secretName: s, items: [{key: k, path: p}]}}]"), "volumes[0] s; volumes[0] s k"},
		"a claim":                    {web("w", "", claim), "volumes[0] data"},
		"an unused Secret":           {web("w", "", "volumes: [{name: v, secret: {secretName: s}}]"), ""},
		"an unused claim and a node": {web("w", "", claim+", nodeName: n1"), ""},
		"a claim's template":         {set.Replace(web("w", "", claim)), ""},
		"an account":                 {web("w", "", "serviceAccountName: robot"), "serviceAccountName robot"},
		"a pull secret":              {web("w", "", "imagePullSecrets: [{name: login}]"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, n := range ReferencesOf(parse(t, tc.doc)[0]) {
				field := strings.TrimPrefix(n.Field, "spec.template.spec.")
				got = append(got, strings.TrimSpace(fmt.Sprint(field, " ", n.Object.Name, " ", n.Key)))
			}
			if diff := cmp.Diff(tc.want, strings.Join(got, "; ")); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestDataAfterAnEdit(t *testing.T) {
	good, typo := []string{settings("greeting: a")}, []string{settings("greting: a")}
	for name, tc := range map[string]struct {
		live                  Data
		before, after, others []string
		want                  string
	}{
		"unchanged":                 {live: Data{"greeting": nil}},
		"absent":                    {want: "ConfigMap default/settings does not exist"},
		"added":                     {after: good},
		"a mistyped key":            {live: Data{"greeting": nil}, before: good, after: typo, want: `ConfigMap default/settings has no key "greeting"`},
		"a key from another client": {live: Data{"greeting": nil}, before: typo, after: []string{settings("other: a")}},
		"removed":                   {live: Data{"greeting": nil}, before: good, want: "ConfigMap default/settings does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, tc.before...), After: parse(t, tc.after...), Others: parse(t, tc.others...)}
			n := Reference{Object: parse(t, good...)[0].Key, Key: "greeting"}
			if got := tc.live.After(edit, n.Object).Lacks(n); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestCheckAnnotations(t *testing.T) {
	deployment := web("w", "", "")
	for _, tc := range []struct{ doc, annotation, want string }{
		{deployment, "rollback: never", ""},
		{settings(""), "rollback: always", ""},
		{deployment, "rollback: sometimes", `unsupported value "sometimes"`},
		{deployment, "preflight: 'no'", `unsupported value "no"`},
		{deployment, "progress-deadline: 30m", ""},
		{deployment, "progress-deadline: '30'", `unsupported value "30"`},
		{settings(""), "restart-on-change: 'true'", "it has no effect on a ConfigMap"},
	} {
		doc := strings.Replace(tc.doc, "metadata: {", "metadata: {annotations: {holdfast.dev/"+tc.annotation+"}, ", 1)
		var got string
		for _, p := range CheckAnnotations(parse(t, doc)[0]) {
			got += p.Message
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.annotation, got, tc.want)
		}
	}
}

// A rollback leaves the Job of the failed revision in place, and removes what that revision has added for it.
func TestOldJobHoldsNoEdit(t *testing.T) {
	const job = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {template: {spec: {restartPolicy: Never, " +
		"containers: [{name: c, image: m, " + usesGreeting + "}]}}}}"
	edit := Edit{Before: parse(t, job, settings("greeting: a")), After: parse(t, job)}
	if got := edit.Effects(); len(got) > 0 {
		t.Errorf("the edit is checked against %s", got[0].Document.Key)
	}
}
