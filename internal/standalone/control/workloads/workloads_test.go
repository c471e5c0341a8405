package workloads

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
)

var now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func objects(t *testing.T, documents ...string) *Objects {
	t.Helper()
	var all []runtime.Object
	for _, document := range documents {
		object, _, err := scheme.Codecs.UniversalDeserializer().Decode([]byte("---\n"+document), nil, nil)
		if err != nil {
			t.Fatalf("%s: %v", document, err)
		}
		all = append(all, object)
	}
	o, err := List(t.Context(), fake.NewSimpleClientset(all...))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestWorkloads(t *testing.T) {
	web := func(kind, spec, status string) string {
		return fmt.Sprintf("{apiVersion: apps/v1, kind: %s, metadata: {name: web, namespace: ns, uid: web}, spec: {%s}, status: {%s}}", kind, spec, status)
	}
	pod := func(owner, created, status string) string {
		return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: web-0, namespace: ns, creationTimestamp: "2026-01-01T%s:00Z",
			ownerReferences: [{uid: %s, controller: true}]}, status: {%s}}`, created, owner, status)
	}
	job := func(meta, condition string) string {
		return fmt.Sprintf(`{apiVersion: batch/v1, kind: Job, metadata: {name: web, namespace: ns, %s}, status: {conditions: [{type: %s, status: "True", message: because}]}}`, meta, condition)
	}
	const (
		replicaSet = "{apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: web-1, namespace: ns, uid: rs, ownerReferences: [{kind: Deployment, uid: web, controller: true}]}}"
		pulling    = "containerStatuses: [{name: main, state: {waiting: {reason: ErrImagePull, message: not found}}}]"
		unbound    = `conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: unbound claim}]`
		ready      = `conditions: [{type: Ready, status: "True"}]`
		timedOut   = `conditions: [{type: Progressing, status: "False", message: timed out}]`
		quota      = `{apiVersion: v1, kind: Event, metadata: {name: e, namespace: ns}, involvedObject: {uid: web}, message: exceeded quota, lastTimestamp: "2026-01-01T11:58:00Z"}`
	)
	for name, tc := range map[string]struct {
		documents []string
		want      string
	}{
		"ready": {[]string{web("Deployment", "replicas: 2", "replicas: 2, updatedReplicas: 2, readyReplicas: 2"), replicaSet}, "Deployment 2/2 Ready"},
		"rolling out": {
			[]string{web("Deployment", "", "replicas: 2, updatedReplicas: 1, readyReplicas: 1"), replicaSet, pod("rs", "11:00", pulling)},
			"Deployment 1/1 Progressing pod web-0: container main: ErrImagePull: not found",
		},
		"past its deadline": {
			[]string{web("Deployment", "", "replicas: 2, updatedReplicas: 1, readyReplicas: 1, "+timedOut), replicaSet, pod("rs", "11:59", pulling)},
			"Deployment 1/1 Stuck pod web-0: container main: ErrImagePull: not found",
		},
		"another scheduler": {
			[]string{web("StatefulSet", "", ""), strings.Replace(pod("web", "11:59", ""), "status:", "spec: {schedulerName: gpu}, status:", 1)},
			`StatefulSet 0/1 Progressing pod web-0: waiting for the scheduler "gpu"; unless you run it, remove spec.schedulerName`,
		},
		"paused":                    {[]string{web("Deployment", "paused: true", "")}, "Deployment 0/1 Paused"},
		"briefly unschedulable":     {[]string{web("StatefulSet", "", ""), pod("web", "11:59", unbound)}, "StatefulSet 0/1 Progressing pod web-0: Unschedulable: unbound claim"},
		"unschedulable for long":    {[]string{web("StatefulSet", "", ""), pod("web", "11:00", unbound)}, "StatefulSet 0/1 Stuck pod web-0: Unschedulable: unbound claim"},
		"another workload's pod":    {[]string{web("StatefulSet", "", ""), pod("other", "11:00", unbound)}, "StatefulSet 0/1 Progressing"},
		"cannot create pods":        {[]string{web("DaemonSet", "", "desiredNumberScheduled: 1"), quota}, "DaemonSet 0/1 Stuck exceeded quota"},
		"creates pods again":        {[]string{web("StatefulSet", "replicas: 2", "readyReplicas: 1"), quota, pod("web", "11:59", ready)}, "StatefulSet 1/2 Progressing"},
		"old pods remain by design": {[]string{web("StatefulSet", "updateStrategy: {type: OnDelete}", "replicas: 1, readyReplicas: 1")}, "StatefulSet 1/1 Ready"},
		"failed Job":                {[]string{job("", "Failed")}, "Job 0/1 Failed because"},
		"past run of a CronJob":     {[]string{job("ownerReferences: [{kind: CronJob, controller: true}]", "Complete")}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			rows, problems := objects(t, tc.documents...).SummarizeWorkloads(now)
			var lines []string
			for _, w := range rows {
				lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s %d/%d %s %s", w.Kind, w.Ready, w.Desired, w.State, w.Message)))
			}
			if got := strings.Join(lines, "\n"); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			if stuck := strings.Contains(tc.want, "Stuck"); stuck != (len(problems) == 1) {
				t.Errorf("problems: %v, want one: %t", problems, stuck)
			}
		})
	}
}

func TestServices(t *testing.T) {
	const ports = "clusterIP: 10.96.0.5, ports: [{port: 80, nodePort: 30080, protocol: TCP}]"
	for name, tc := range map[string]struct {
		spec, status string
		want         []string
	}{
		"UDP":                  {"clusterIP: 10.96.0.5, ports: [{port: 53, protocol: UDP}]", "", []string{"10.96.0.5:53/udp"}},
		"headless":             {"clusterIP: None", "", []string{"web.ns.svc"}},
		"external name":        {"type: ExternalName, externalName: example.test", "", []string{"example.test"}},
		"node port":            {ports, "", []string{"192.0.2.1:30080", "10.96.0.5:80"}},
		"served load balancer": {ports, "loadBalancer: {ingress: [{ip: 192.0.2.2}]}", []string{"192.0.2.2:80", "10.96.0.5:80"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := objects(t,
				fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: web, namespace: ns}, spec: {%s}, status: {%s}}", tc.spec, tc.status),
				"{apiVersion: v1, kind: Service, metadata: {name: kubernetes, namespace: default}}",
				`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a, namespace: ns, labels: {kubernetes.io/service-name: web}},
				  ports: [{port: 80}], endpoints: [{addresses: [10.1.0.2]}, {addresses: [10.1.0.3], conditions: {ready: false}}]}`,
			).SummarizeServices("192.0.2.1")
			if len(got) != 1 || got[0].Endpoints != 1 {
				t.Fatalf("got %+v, want one Service with one endpoint", got)
			}
			if diff := cmp.Diff(tc.want, got[0].Addresses); diff != "" {
				t.Errorf("addresses (-want +got):\n%s", diff)
			}
		})
	}
}

func TestWarnings(t *testing.T) {
	got := objects(t,
		"{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: traefik}}",
		"{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: served, namespace: ns}}",
		"{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, namespace: ns}, spec: {ingressClassName: nginx}}",
		"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: ns}}",
		"{apiVersion: v1, kind: Service, metadata: {name: web, namespace: ns}, spec: {ports: [{name: a, port: 80, targetPort: http}, {name: b, port: 81, targetPort: admin}]}}",
		"{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a, namespace: ns, labels: {kubernetes.io/service-name: web}}, ports: [{name: a}], endpoints: [{addresses: [10.1.0.2]}]}",
	).Warnings()
	if len(got) != 3 || got[2].Field != "spec.ports[1].targetPort" {
		t.Fatalf("got %+v, want the missing port last", got)
	}
	if !strings.Contains(got[0].Message, `"ns/web" has no controller`) || !strings.Contains(got[1].Message, `"ns/deny" is not enforced`) {
		t.Errorf("got %+v", got)
	}
}
