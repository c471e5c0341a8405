package localapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// tryApply applies one YAML document server-side, with the given client configuration.
func tryApply(t *testing.T, config *rest.Config, namespace, document string) (*unstructured.Unstructured, error) {
	t.Helper()
	obj := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(document), obj); err != nil {
		t.Fatal(err)
	}
	gvk := obj.GroupVersionKind()
	mapping, err := restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(clientFor(t, config).Discovery())).RESTMapping(gvk.GroupKind(), gvk.Version)
	if err != nil {
		return nil, err
	}
	return dynamic.NewForConfigOrDie(config).Resource(mapping.Resource).Namespace(namespace).
		Apply(t.Context(), obj.GetName(), obj, metav1.ApplyOptions{FieldManager: "test", Force: true})
}

// apply applies one YAML document. namespace is empty for a cluster-scoped kind.
func apply(t *testing.T, s *Server, namespace, document string) *unstructured.Unstructured {
	t.Helper()
	obj, err := tryApply(t, s.AdminConfig(), namespace, document)
	if err != nil {
		t.Fatal(err)
	}
	return obj
}

// podTemplate returns the selector and template of a workload, in YAML flow style.
func podTemplate(app, image string) string {
	return fmt.Sprintf(`selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, `+
		`spec: {nodeSelector: {kubernetes.io/hostname: node1}, terminationGracePeriodSeconds: 0, containers: [{name: c, image: %[2]q}]}}`, app, image)
}

// waitForPods waits until exactly n pods match the selector and all are bound.
func waitForPods(t *testing.T, client kubernetes.Interface, namespace, selector string, n int) (pods []corev1.Pod) {
	t.Helper()
	testkit.Eventually(t, "pods "+selector, func() error {
		list, err := client.CoreV1().Pods(namespace).List(t.Context(), metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			return err
		}
		pods = list.Items
		if len(pods) != n || slices.ContainsFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName == "" }) {
			return fmt.Errorf("got %d pods, want %d, all bound", len(pods), n)
		}
		return nil
	})
	return pods
}

// waitForDeletion waits until get returns NotFound.
func waitForDeletion(t *testing.T, what string, get func() error) {
	t.Helper()
	testkit.Until(t, "deletion of "+what, func() bool { return apierrors.IsNotFound(get()) })
}

func testKubernetesService(t *testing.T, s *Server) {
	client := clientFor(t, s.AdminConfig())
	published := func() error {
		service, err := client.CoreV1().Services("default").Get(t.Context(), "kubernetes", metav1.GetOptions{})
		if err != nil {
			return err
		}
		slice, err := client.DiscoveryV1().EndpointSlices("default").Get(t.Context(), "kubernetes", metav1.GetOptions{})
		if err != nil {
			return err
		}
		got := fmt.Sprintf("%s:%d %s:%d", service.Spec.ClusterIP, service.Spec.Ports[0].Port, slice.Endpoints[0].Addresses[0], *slice.Ports[0].Port)
		if want := fmt.Sprintf("10.96.0.1:443 192.0.2.1:%d", s.Port()); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	}
	testkit.Eventually(t, "the Service", published)
	if err := client.CoreV1().Services("default").Delete(t.Context(), "kubernetes", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the recreated Service", published)
	for _, name := range []string{"10.96.0.1", "192.0.2.1", "kubernetes.default.svc"} {
		if err := s.certs.serving.TLS().Leaf.VerifyHostname(name); err != nil {
			t.Error(err)
		}
	}
}

func testEndpoints(t *testing.T, s *Server) {
	const ns = "endpoints"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	apply(t, s, ns, `{apiVersion: v1, kind: Service, metadata: {name: selected}, spec: {selector: {app: web}, ports: [{port: 80}]}}`)
	apply(t, s, ns, `{apiVersion: v1, kind: Service, metadata: {name: manual}, spec: {ports: [{port: 80}]}}`)
	apply(t, s, ns, `{apiVersion: v1, kind: Endpoints, metadata: {name: manual}, subsets: [{addresses: [{ip: 192.0.2.8}], ports: [{port: 80}]}]}`)
	pod := createPod(t, client, testPod(ns, "web", func(p *corev1.Pod) { p.Spec.NodeName, p.Labels = "node1", map[string]string{"app": "web"} }))
	pod.Status.PodIP = "192.0.2.7"
	setReady(t, s, pod, corev1.ConditionTrue)
	for service, address := range map[string]string{"selected": "192.0.2.7", "manual": "192.0.2.8"} {
		testkit.Until(t, "the EndpointSlice of "+service, func() bool {
			list, err := client.DiscoveryV1().EndpointSlices(ns).List(t.Context(), metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + service})
			return err == nil && len(list.Items) == 1 && len(list.Items[0].Endpoints) == 1 && list.Items[0].Endpoints[0].Addresses[0] == address
		})
	}
	testkit.Until(t, "the Endpoints", func() bool {
		e, err := client.CoreV1().Endpoints(ns).Get(t.Context(), "selected", metav1.GetOptions{})
		return err == nil && len(e.Subsets) == 1 && len(e.Subsets[0].Addresses) == 1
	})
}

func testDeployment(t *testing.T, s *Server) {
	const ns = "deployment"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	deployments := client.AppsV1().Deployments(ns)
	apply(t, s, ns, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {`+podTemplate("web", "demo:1")+`}}`)
	first := waitForPods(t, client, ns, "app=web", 1)[0]

	// A pod that the kubelet rejected is replaced, after a backoff.
	first.Status.Phase, first.Status.Reason = corev1.PodFailed, "Evicted"
	if _, err := client.CoreV1().Pods(ns).UpdateStatus(t.Context(), &first, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForPods(t, client, ns, "app=web", 2)

	scale := &autoscalingv1.Scale{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: autoscalingv1.ScaleSpec{Replicas: 3}}
	if _, err := deployments.UpdateScale(t.Context(), "web", scale, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForPods(t, client, ns, "app=web", 4)

	// The garbage collector follows Deployment, ReplicaSet and Pod.
	if err := deployments.Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForPods(t, client, ns, "app=web", 0)
}

// Each of the other controllers starts with its first object and creates a pod.
func testPodControllers(t *testing.T, s *Server) {
	const ns = "pod-controllers"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	for _, kind := range []string{"ReplicaSet", "StatefulSet", "DaemonSet"} {
		app := strings.ToLower(kind)
		apply(t, s, ns, fmt.Sprintf(`{apiVersion: apps/v1, kind: %s, metadata: {name: %s}, spec: {%s}}`, kind, app, podTemplate(app, "demo")))
		if owner := metav1.GetControllerOf(&waitForPods(t, client, ns, "app="+app, 1)[0]); owner.Kind != kind {
			t.Errorf("the pod of a %s is owned by a %s", kind, owner.Kind)
		}
	}
	apply(t, s, ns, `{apiVersion: v1, kind: ReplicationController, metadata: {name: rc}, spec: {template: {metadata: {labels: {app: rc}},
		spec: {terminationGracePeriodSeconds: 0, containers: [{name: c, image: demo}]}}}}`)
	waitForPods(t, client, ns, "app=rc", 1)
	revisions, err := client.AppsV1().ControllerRevisions(ns).List(t.Context(), metav1.ListOptions{LabelSelector: appsv1.ControllerRevisionHashLabelKey})
	if err != nil || len(revisions.Items) == 0 {
		t.Errorf("no ControllerRevision: %v", err)
	}
	if err := client.CoreV1().Namespaces().Delete(t.Context(), ns, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForDeletion(t, "the namespace", func() error {
		_, err := client.CoreV1().Namespaces().Get(t.Context(), ns, metav1.GetOptions{})
		return err
	})
}

// A Job completes with its pod, and its TTL then deletes both.
func testJob(t *testing.T, s *Server) {
	const ns = "job"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	apply(t, s, ns, `{apiVersion: batch/v1, kind: Job, metadata: {name: once}, spec: {ttlSecondsAfterFinished: 0,
		template: {spec: {restartPolicy: Never, containers: [{name: c, image: demo}]}}}}`)
	selector := batchv1.JobNameLabel + "=once"
	pod := waitForPods(t, client, ns, selector, 1)[0]
	pod.Status.Phase = corev1.PodSucceeded
	if _, err := client.CoreV1().Pods(ns).UpdateStatus(t.Context(), &pod, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForDeletion(t, "the Job", func() error {
		_, err := client.BatchV1().Jobs(ns).Get(t.Context(), "once", metav1.GetOptions{})
		return err
	})
	waitForPods(t, client, ns, selector, 0)
}

func testTaintEviction(t *testing.T, s *Server) {
	const ns = "taint-eviction"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	// A taint on the shared node would evict the pods of other subtests.
	apply(t, s, "", `{apiVersion: v1, kind: Node, metadata: {name: tainted}}`)
	for name, tolerations := range map[string][]corev1.Toleration{
		"tolerant": {{Key: "maintenance", Operator: corev1.TolerationOpExists}}, "intolerant": nil,
	} {
		createPod(t, client, testPod(ns, name, func(p *corev1.Pod) { p.Spec.NodeName, p.Spec.Tolerations = "tainted", tolerations }))
	}
	evicted := func(name string) bool {
		pod, err := client.CoreV1().Pods(ns).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return pod.DeletionTimestamp != nil
	}
	apply(t, s, "", `{apiVersion: v1, kind: Node, metadata: {name: tainted}, spec: {taints: [{key: maintenance, effect: NoExecute}]}}`)
	testkit.Until(t, "the eviction of the intolerant pod", func() bool { return evicted("intolerant") })
	if evicted("tolerant") {
		t.Error("a pod that tolerates the taint was evicted")
	}
	if err := client.CoreV1().Nodes().Delete(t.Context(), "tainted", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
}

func testResourceQuota(t *testing.T, s *Server) {
	const ns = "quota"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	apply(t, s, ns, `{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {pods: "1", count/cronjobs.batch: "0"}}}`)
	testkit.Until(t, "the quota's usage", func() bool {
		q, err := client.CoreV1().ResourceQuotas(ns).Get(t.Context(), "q", metav1.GetOptions{})
		return err == nil && len(q.Status.Used) == 2
	})
	// Admission reads the quota from a cache, which may be behind.
	testkit.Until(t, "the rejection of a CronJob", func() bool {
		_, err := client.BatchV1().CronJobs(ns).Create(t.Context(), &batchv1.CronJob{
			ObjectMeta: metav1.ObjectMeta{Name: "c"},
			Spec: batchv1.CronJobSpec{Schedule: "@daily", JobTemplate: batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{Template: corev1.PodTemplateSpec{
				Spec: testPod(ns, "", func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }).Spec,
			}}}},
		}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "exceeded quota")
	})
	createPod(t, client, testPod(ns, "first", nil))
	if _, err := client.CoreV1().Pods(ns).Create(t.Context(), testPod(ns, "second", nil), metav1.CreateOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("a pod over the quota: got %v, want Forbidden", err)
	}
}
