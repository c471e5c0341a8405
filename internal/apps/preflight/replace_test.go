package preflight

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// recreated returns a Deployment with the strategy Recreate and a CPU limit, and with additional fields of its pod.
func recreated(name, cpu, pod string) string {
	text := strings.ReplaceAll(web("web:1", "resources: {limits: {cpu: "+cpu+"}}", pod), "web", name)
	return strings.Replace(text, "spec: {", "spec: {strategy: {type: Recreate}, ", 1)
}

func TestCheckReplacements(t *testing.T) {
	type docs = []string
	db, edited := recreated("db", "500m", ""), recreated("db", "600m", "")
	rolling := func(text string) string { return strings.Replace(text, "strategy: {type: Recreate}, ", "", 1) }
	set := func(text string) string { return strings.Replace(rolling(text), "Deployment", "StatefulSet", 1) }
	namespace := func(level string) string {
		return "{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {pod-security.kubernetes.io/enforce: " + level + "}}}"
	}
	withClaim := func(spec string) docs {
		return docs{recreated("db", "500m", claim), "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, " +
			"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, " + spec + "}}"}
	}
	const volume = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: pv}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /srv}}}"
	forbidden := func(why string) error { return apierrors.NewForbidden(v1.Resource("pods"), "db-new", errors.New(why)) }
	insecure, overQuota := forbidden(`violates PodSecurity "restricted:latest"`), forbidden("exceeded quota: cpu, requested: …")
	withGPU := recreated("db", "1, example.com/gpu: 1", "")
	plugin := recreated("plugin", "100m", "volumes: [{name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins}}]")
	neighbor := docs{recreated("other", "1", "")}
	reader := strings.Replace(recreated("reader", "100m", ""), "resources:", usesGreeting+", resources:", 1)

	for name, tc := range map[string]struct {
		before, after, others docs
		refusal               error
		restart, preemption   bool
		prepare               func(*testNode)
		want                  string
	}{
		"it can start":     {before: docs{db}, after: docs{edited}},
		"Pod Security":     {before: docs{db}, after: docs{edited}, refusal: insecure, want: "db: the API would reject the new pod: violates PodSecurity"},
		"a StatefulSet":    {before: docs{set(db)}, after: docs{set(edited)}, refusal: insecure, want: "db: reject"},
		"a restart":        {before: docs{db}, after: docs{db}, restart: true, refusal: insecure, want: "db: reject"},
		"a rename":         {before: docs{db}, after: docs{strings.Replace(db, "name: db", "name: sql", 1)}, refusal: insecure, want: "sql: reject"},
		"a rolling update": {before: docs{rolling(db)}, after: docs{rolling(edited)}, refusal: insecure},
		"no pod changes":   {before: docs{db}, after: docs{db, settings("")}, refusal: insecure},
		"nothing serves":   {before: docs{db}, after: docs{edited}, refusal: insecure, prepare: func(n *testNode) { n.pods[0].Status.Conditions = nil }},
		"another application's pod": {
			before: docs{settings("greeting: a")}, after: docs{settings("greeting: b")}, others: docs{reader}, refusal: insecure, want: "reader: reject",
		},

		"the edit relaxes the level":  {before: docs{db}, after: docs{edited, namespace("baseline")}, refusal: insecure},
		"the edit tightens the level": {before: docs{db}, after: docs{edited, namespace("restricted")}, want: "db: violates PodSecurity"},
		"the edit adds its account": {
			before: docs{db}, after: docs{recreated("db", "1", "serviceAccountName: db"), "{apiVersion: v1, kind: ServiceAccount, metadata: {name: db}}"},
		},
		"a class that is missing":    {before: docs{db}, after: docs{recreated("db", "1", "priorityClassName: high")}, want: "db: not found"},
		"the edit changes the rules": {before: docs{db, "{apiVersion: v1, kind: LimitRange, metadata: {name: l}}"}, after: docs{edited}, refusal: forbidden("maximum cpu")},
		"the old pod's quota":        {before: docs{db}, after: docs{edited}, refusal: overQuota},
		"more than the quota":        {before: docs{db}, after: docs{recreated("db", "1500m", "")}, refusal: overQuota, want: "db: exceeded quota"},
		"a webhook is down":          {before: docs{db}, after: docs{edited}, refusal: apierrors.NewInternalError(errors.New("failed calling webhook")), want: "db: webhook"},
		"no response":                {before: docs{db}, after: docs{edited}, refusal: errors.New("connection refused")},

		"the old pod's room":  {before: docs{db}, after: docs{recreated("db", "1", "")}, others: neighbor},
		"too large":           {before: docs{db}, after: docs{recreated("db", "1100m", "")}, others: neighbor, want: "db: Insufficient cpu (cpu: 1100m requested, 1 of 2 free, "},
		"a sibling shrinks":   {before: docs{db, recreated("web", "1", "")}, after: docs{recreated("db", "1500m", ""), recreated("web", "500m", "")}},
		"a sibling goes":      {before: docs{db, recreated("web", "1", "")}, after: docs{recreated("db", "2", "")}},
		"a new sibling":       {before: docs{db}, after: docs{edited, recreated("web", "1500m", "")}, want: "db: Insufficient cpu"},
		"a hopeless sibling":  {before: docs{db}, after: docs{edited, recreated("web", "3", "")}},
		"an extra replica":    {before: docs{db}, after: docs{strings.Replace(recreated("db", "1500m", ""), "spec: {", "spec: {replicas: 2, ", 1)}},
		"a mistyped nodeName": {before: docs{db}, after: docs{recreated("db", "1", "nodeName: typo")}, want: "db: node name"},
		"a waiting pod does not take the room": {
			before: docs{db}, after: docs{edited}, others: docs{recreated("other", "1800m", "")},
			prepare: func(n *testNode) {
				n.pods[1].Spec.NodeName = ""
				n.pods[1].Status.Conditions = []v1.PodCondition{{Type: v1.PodScheduled, Message: "1 Insufficient cpu"}}
			},
		},
		"preemption": {
			before: docs{db}, others: neighbor, preemption: true,
			after: docs{recreated("db", "2", "priorityClassName: high"), "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 9}"},
		},

		"a missing device":    {before: docs{db}, after: docs{withGPU}, want: "db: the node has no example.com/gpu"},
		"a device, rolling":   {before: docs{db, rolling(recreated("web", "500m", ""))}, after: docs{edited, rolling(recreated("web", "500m, example.com/gpu: 1", ""))}},
		"none of a device":    {before: docs{db}, after: docs{recreated("db", "1, example.com/gpu: 0", "")}},
		"a device of a class": {before: docs{db}, after: docs{recreated("db", "1, example.com/fpga: 1", "")}},
		"a present device": {
			before: docs{db}, after: docs{withGPU},
			prepare: func(n *testNode) { n.node.Status.Allocatable["example.com/gpu"] = resource.MustParse("1") },
		},
		"the edit adds the plugin": {before: docs{db}, after: docs{withGPU, plugin}},
		"the plugin runs already":  {before: docs{db, plugin}, after: docs{withGPU, plugin}, want: "db: the node has no example.com/gpu"},

		"a new claim":      {before: docs{db}, after: withClaim("")},
		"a mistyped class": {before: docs{db}, after: withClaim("storageClassName: typo"), want: "db: persistent volumes"},
		"a static volume":  {before: docs{db}, after: append(withClaim(`storageClassName: ""`), volume)},
	} {
		t.Run(name, func(t *testing.T) {
			e := rollout.Edit{Before: parse(t, tc.before...), After: parse(t, tc.after...), Others: parse(t, tc.others...), Restart: tc.restart}
			n := servingNode(slices.Concat(e.Before, e.Others)...)
			if tc.prepare != nil {
				tc.prepare(n)
			}

			cpu := func(amount string) v1.ResourceList {
				return v1.ResourceList{v1.ResourceLimitsCPU: resource.MustParse(amount)}
			}
			n.objects = append(n.objects,
				&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local", Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}}},
				&resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "fpga"}, Spec: resourcev1.DeviceClassSpec{ExtendedResourceName: new("example.com/fpga")}},
				&v1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "cpu"}, Status: v1.ResourceQuotaStatus{Hard: cpu("1"), Used: cpu("500m")}},
			)
			n.DryRunPod = func(_ context.Context, _ string, pod *v1.Pod) (*v1.Pod, error) {
				if pod.Spec.ServiceAccountName != "" || pod.Spec.PriorityClassName != "" {
					return nil, forbidden("not found")
				}
				pod = pod.DeepCopy()
				corev1.SetDefaults_Pod(pod)
				return pod, tc.refusal
			}
			n.Settings.Preemption = &tc.preemption
			n.wantHold(t, Request{Edit: e}, tc.want)
		})
	}
}

func TestStopsFirst(t *testing.T) {
	workload := func(kind, spec, container, pod string) string {
		return strings.Replace(strings.Replace(web("web:1", container, pod), "Deployment", kind, 1), "spec: {", "spec: {"+spec, 1)
	}
	const rolling = "strategy: {type: RollingUpdate}, "
	shared := strings.Replace(workload("Deployment", rolling, mount, claim), "{name: web}", `{name: web, annotations: {holdfast.dev/shares-data: "true"}}`, 1)
	for text, want := range map[string]bool{
		workload("Deployment", "", "", ""):                                                                   false,
		workload("Deployment", "replicas: 4, ", "", ""):                                                      true,
		workload("Deployment", "", mount, claim):                                                             true,
		workload("Deployment", rolling, mount, claim):                                                        true,
		workload("Deployment", "paused: true, ", mount, claim):                                               false,
		workload("Deployment", "", "", "hostNetwork: true"):                                                  true,
		workload("StatefulSet", "", "", ""):                                                                  true,
		workload("StatefulSet", "updateStrategy: {type: OnDelete}, ", "", ""):                                false,
		workload("StatefulSet", "updateStrategy: {rollingUpdate: {partition: 1}}, ", "", ""):                 false,
		workload("DaemonSet", "", "", ""):                                                                    true,
		workload("DaemonSet", "updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}, ", "", ""): false,
		shared: false,
	} {
		d := parse(t, text)[0]
		if got := stopsFirst(d, rollout.ReplicasOf(d)); got != want {
			t.Errorf("got %t, want %t for %s", got, want, text)
		}
	}
}

// TestExamplesRunHardened checks the workloads of the examples against the Pod Security level of the hardened profile.
func TestExamplesRunHardened(t *testing.T) {
	c := servingNode()
	c.Settings.Security.PodSecurity = "restricted"
	checked := 0
	for _, pattern := range []string{"*.yaml", "*/*.yaml"} {
		paths, err := filepath.Glob("../../../examples/" + pattern)
		testkit.Must(t, err)
		byDir := map[string][]manifest.Document{}
		for _, path := range paths {
			text, err := os.ReadFile(path)
			testkit.Must(t, err)
			byDir[filepath.Dir(path)] = append(byDir[filepath.Dir(path)], apikinds.NewParser().Parse(path, text).Documents...)
		}

		for _, docs := range byDir {
			for _, d := range docs {
				if !rollout.IsLongRunning(d.Key) {
					continue
				}
				checked++
				// Only the example with a bind mount needs its namespace's label.
				var labels map[string]string
				if d.Key.Namespace == "shop" {
					labels, _ = (&run{Request: Request{Edit: rollout.Edit{After: docs}}}).podSecurityLabels(d.Key.Namespace, true)
				}
				pod, _ := newPod(d)
				if violation, err := c.violation(pod, labels); violation != "" || err != nil {
					t.Errorf("%s: %s: got %q, %v", d.File, d.Key, violation, err)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no example")
	}
}

func TestRemedyOfARejectedPod(t *testing.T) {
	for rejection, want := range map[string]string{
		`pod rejected: RuntimeClass "gvisor" not found`: "define the class",
		"no PriorityClass with name high was found":     "define the class",
		"denied by a policy":                            "adapt the workload",
	} {
		r := edit(t, recreated("db", "1", ""), recreated("db", "500m", ""))
		n := servingNode(r.Before...)
		n.DryRunPod = func(context.Context, string, *v1.Pod) (*v1.Pod, error) {
			return nil, apierrors.NewBadRequest(rejection)
		}
		if got := n.check(t, r).Problems(); len(got) != 1 || !strings.HasPrefix(string(got[0].Hint), want) {
			t.Errorf("%s: got %v, want the remedy %q", rejection, got, want)
		}
	}
}
