package workloads

import (
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
)

func TestImageGuard(t *testing.T) {
	const (
		ref      = "docker.io/library/app:1"
		spec     = "spec: {containers: [{name: c, image: 'app:1'}]}"
		template = "template: {" + spec + "}"
		cronJob  = "apiVersion: batch/v1, kind: CronJob, spec: {jobTemplate: {spec: {" + template + "}}"
	)
	for name, tc := range map[string]struct {
		object        string
		pulled, force bool
		want          string
	}{
		"unused":         {object: "apiVersion: v1, kind: Pod, spec: {containers: [{name: c, image: 'app:2'}]}"},
		"pod":            {object: "apiVersion: v1, kind: Pod, " + spec, want: "error: pod ns/w uses it"},
		"finished pod":   {object: "apiVersion: v1, kind: Pod, status: {phase: Succeeded}, " + spec},
		"CronJob":        {object: cronJob + "}", want: "error: cronjob ns/w uses it"},
		"forced":         {object: cronJob + "}", force: true, want: "until you load it again"},
		"pulled":         {object: cronJob + "}", pulled: true, want: "unless it can pull it"},
		"suspended":      {object: cronJob + ", suspend: true}", want: "until you load it again"},
		"Deployment":     {object: "apiVersion: apps/v1, kind: Deployment, spec: {" + template + "}", want: "error: deployment ns/w uses it"},
		"scaled to zero": {object: "apiVersion: apps/v1, kind: Deployment, spec: {replicas: 0, " + template + "}", want: "until you load it again"},
		"finished Job":   {object: "apiVersion: batch/v1, kind: Job, status: {conditions: [{type: Complete, status: 'True'}]}, spec: {" + template + "}"},
	} {
		t.Run(name, func(t *testing.T) {
			object, _, err := scheme.Codecs.UniversalDeserializer().Decode([]byte("---\n{metadata: {namespace: ns, name: w}, "+tc.object+"}"), nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			objects, err := List(t.Context(), fake.NewSimpleClientset(object), nil)
			if err != nil {
				t.Fatal(err)
			}
			guard := ImageGuard{Objects: objects, Force: tc.force}
			if !tc.pulled {
				guard.Pinned = []string{ref}
			}
			got, err := guard.Check(ref)
			if err != nil {
				got = "error: " + err.Error()
			}
			if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
