package localapi

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// start runs a server until the test ends.
func start(t *testing.T, change func(*Config)) *Server {
	t.Helper()
	cfg := testConfig(t.TempDir(), testLog)
	if change != nil {
		change(&cfg)
	}
	s, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s.ConnectCharts(isManagedRelease)
	s.ConnectClaims(isOwnersClaim)
	s.ConnectServices(ownersService)
	ctx, cancel := context.WithCancel(context.Background()) // t.Context ends before Cleanup
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	select {
	case <-s.Ready():
	case err := <-done:
		t.Fatal("ended early: ", err)
	}
	return s
}

func clientFor(t *testing.T, cfg *rest.Config) *kubernetes.Clientset {
	t.Helper()
	c := rest.CopyConfig(cfg)
	c.QPS = -1
	client, err := kubernetes.NewForConfig(c)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// newNamespace creates a namespace and waits for its service account.
func newNamespace(t *testing.T, client kubernetes.Interface, name string) {
	t.Helper()
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if _, err := client.CoreV1().Namespaces().Create(t.Context(), ns, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	// A controller creates it, and pod admission waits for that only a second or two.
	testkit.Until(t, "default service account", func() bool {
		_, err := client.CoreV1().ServiceAccounts(name).Get(t.Context(), "default", metav1.GetOptions{})
		return err == nil
	})
}

func testPod(namespace, name string, change func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "holdfast.local/demo"}}},
	}
	if change != nil {
		change(p)
	}
	return p
}

func createPod(t *testing.T, client kubernetes.Interface, pod *corev1.Pod) *corev1.Pod {
	t.Helper()
	created, err := client.CoreV1().Pods(pod.Namespace).Create(t.Context(), pod, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return created
}

// createNode registers the node as its kubelet does.
func createNode(t *testing.T, s *Server) {
	t.Helper()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node1", Labels: map[string]string{corev1.LabelHostname: "node1"}}}
	_, err := clientFor(t, s.KubeletConfig()).CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

// The subtests share a server, whose startup would otherwise dominate their time.
func TestAPI(t *testing.T) {
	s := start(t, nil)
	createNode(t, s)
	for _, tc := range []struct {
		name string
		run  func(*testing.T, *Server)
	}{
		{"objects", testObjects},
		{"watch", testWatch},
		{"apply", testApply},
		{"table", testTable},
		{"large lists", testLargeLists},
		{"version", testVersion},
		{"openapi", testOpenAPI},
		{"default objects", testDefaultObjects},
		{"aggregated roles", testAggregatedRoles},
		{"namespace", testNamespace},
		{"owners", testOwners},
		{"service", testService},
		{"kubernetes service", testKubernetesService},
		{"endpoints", testEndpoints},
		{"deployment", testDeployment},
		{"pod controllers", testPodControllers},
		{"job", testJob},
		{"taint eviction", testTaintEviction},
		{"resource quota", testResourceQuota},
		{"suggested quota", testSuggestedQuota},
		{"custom resources", testCustomResources},
		{"conversion webhook", testConversionWebhook},
		{"admission webhooks", testAdmissionWebhooks},
		{"admission policies", testAdmissionPolicies},
		{"discovery", testDiscovery},
		{"warnings", testWarnings},
		{"token in a secret", testSecretToken},
		{"certificate signing", testCertificateSigning},
		{"unserved kinds", testUnservedKinds},
		{"eviction", testEviction},
		{"anonymous", testAnonymous},
		{"token", testToken},
		{"token of a pod", testPodToken},
		{"kubelet permissions", testKubeletPermissions},
		{"mirror pods", testMirrorPods},
		{"helm revisions", testHelmRevisions},
		{"latest baseline", testLatestBaseline},
		{"limited namespace", testLimitedNamespace},
		{"claims of the owner", testOwnersClaims},
		{"confined accounts", testConfinedAccounts},
		{"entry limit", testEntryLimit},
		{"event limit", testEventLimit},
		{"privileged", testPrivileged},
		{"binding", testBinding},
		{"runtime classes", testRuntimeClasses},
		{"claims", testClaims},
		{"ephemeral claims", testEphemeralClaims},
		{"attributes class", testAttributesClass},
		{"storage migration", testStorageMigration},
		{"device claims", testDeviceClaims},
		{"device taints", testDeviceTaints},
		{"extended resources", testExtendedResources},
		{"binding conditions", testBindingConditions},
		{"trust bundles", testTrustBundles},
		{"events expire", testEventsExpire},
		{"logs", testLogs},
		{"second listener", testSecondListener},
		{"kubectl", testKubectl},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			tc.run(t, s)
		})
	}
}
