package workloads

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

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
	o, err := List(t.Context(), fake.NewSimpleClientset(all...), nil)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestSummarize(t *testing.T) {
	web := func(kind, spec, status string) string {
		group := "apps"
		if strings.HasSuffix(kind, "Job") {
			group = "batch"
		}
		return fmt.Sprintf("{apiVersion: %s/v1, kind: %s, metadata: {name: web, namespace: ns}, spec: {%s}, status: {%s}}", group, kind, spec, status)
	}
	const (
		rolling  = "replicas: 2, updatedReplicas: 1, readyReplicas: 1"
		timedOut = `, conditions: [{type: Progressing, status: "False", message: timed out}]`
	)
	for name, tc := range map[string]struct {
		document string
		problem  health.Problem
		want     string
	}{
		"ready":                      {document: web("Deployment", "replicas: 2", "replicas: 2, updatedReplicas: 2, readyReplicas: 2"), want: "2/2 Ready"},
		"rolling out":                {document: web("Deployment", "", rolling), want: "1/1 Progressing"},
		"paused":                     {document: web("Deployment", "paused: true", ""), want: "0/1 Paused"},
		"crashing":                   {web("Deployment", "", rolling), health.Problem{Code: health.CrashLoop, Message: "exits"}, "1/1 Failing exits"},
		"past its deadline":          {web("Deployment", "", rolling+timedOut), health.Problem{Code: health.CrashLoop, Message: "exits"}, "1/1 Stuck exits"},
		"briefly unschedulable":      {web("StatefulSet", "", ""), health.Problem{Code: health.PodUnschedulable, Severity: health.Warning, Message: "cpu"}, "0/1 Progressing cpu"},
		"unschedulable for long":     {web("StatefulSet", "", ""), health.Problem{Code: health.PodUnschedulable, Message: "cpu"}, "0/1 Stuck cpu"},
		"a broken edit":              {web("StatefulSet", "", "readyReplicas: 1"), health.Problem{File: "web.yaml", Message: "typo"}, "1/1 Ready"},
		"old pods remain by design":  {document: web("StatefulSet", "updateStrategy: {type: OnDelete}", "replicas: 1, readyReplicas: 1"), want: "1/1 Ready"},
		"a complete Job":             {document: web("Job", "", `succeeded: 1, conditions: [{type: Complete, status: "True"}]`), want: "1/1 Complete"},
		"a CronJob whose run failed": {web("CronJob", "", ""), health.Problem{Code: health.JobFailed, Message: "code 3"}, "0/0 Failed code 3"},
	} {
		t.Run(name, func(t *testing.T) {
			all := objects(t, tc.document).Workloads()
			var problems []health.Problem
			if tc.problem.Object = all[0].Object; tc.problem.Message != "" {
				problems = append(problems, tc.problem)
			}
			w := Summarize(all, problems)[0]
			if got := strings.TrimSpace(fmt.Sprintf("%d/%d %s %s", w.Ready, w.Desired, w.State, w.Message)); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestHostPorts(t *testing.T) {
	const document = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: dns}, spec: {template: {spec: {containers: [{name: c, ports: [
  {hostPort: 53}, {hostPort: 53, protocol: UDP}, {containerPort: 9153}, {hostPort: 8080, hostIP: "::1"}]}]}}}}`
	got := Summarize(objects(t, document).Workloads(), nil)[0].HostPorts
	if diff := cmp.Diff([]string{"*:53", "[::1]:8080"}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestPortsOnTheHostNetwork(t *testing.T) {
	const document = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: home}, spec: {template: {spec: {hostNetwork: true,
  containers: [{name: c, ports: [{containerPort: 8123}]}]}}}}`
	got := Summarize(objects(t, document).Workloads(), nil)[0].HostPorts
	if diff := cmp.Diff([]string{"*:8123"}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestWorkloadWithAFailedClaimIsStuck(t *testing.T) {
	const set = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: ns}, status: {readyReplicas: %d}, spec: {
		volumeClaimTemplates: [{metadata: {name: data}}], template: {spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: shared}}]}}}}`
	for name, tc := range map[string]struct {
		ready   int
		problem health.Problem
		want    string
	}{
		"a claim of its template": {0, health.Problem{Code: health.VolumeFailed, Object: Claim("ns", "data-db-0")}, "Stuck"},
		"a named claim":           {0, health.Problem{Code: health.ClaimUnbound, Object: Claim("ns", "shared")}, "Stuck"},
		"another set's claim":     {0, health.Problem{Code: health.VolumeFailed, Object: Claim("ns", "data-db-test-0")}, "Progressing"},
		"another namespace":       {0, health.Problem{Code: health.VolumeFailed, Object: Claim("other", "shared")}, "Progressing"},
		"a full volume":           {0, health.Problem{Code: health.VolumeFull, Object: Claim("ns", "shared")}, "Progressing"},
		"all pods are ready":      {1, health.Problem{Code: health.VolumeFailed, Object: Claim("ns", "data-db-1")}, "Ready"},
	} {
		t.Run(name, func(t *testing.T) {
			all := objects(t, fmt.Sprintf(set, tc.ready)).Workloads()
			if got := Summarize(all, []health.Problem{tc.problem})[0].State; string(got) != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
}

func TestOwners(t *testing.T) {
	pod := func(name, kind, owner string) string {
		return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: ns, labels: {pod-template-hash: 5d},
			ownerReferences: [{kind: %s, name: %s, uid: %[3]s, controller: true}]}}`, name, kind, owner)
	}
	o := objects(t,
		"{apiVersion: batch/v1, kind: Job, metadata: {name: nightly-1, namespace: ns, uid: nightly-1, ownerReferences: [{kind: CronJob, name: nightly, controller: true}]}}",
		pod("a", "Job", "nightly-1"), pod("b", "ReplicaSet", "web-5d"), pod("c", "Node", "n1"), pod("d", "Cluster", "db"))
	got := map[string]string{}
	for _, p := range o.Pods {
		got[p.Name] = o.Owners().OfPod(p).String()
	}
	want := map[string]string{"a": "CronJob ns/nightly", "b": "Deployment ns/web", "c": "Pod ns/c", "d": "Cluster ns/db"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if all := o.Workloads(); len(all) != 0 {
		t.Errorf("a CronJob's Job is listed as a workload: %+v", all)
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
