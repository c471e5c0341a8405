package e2e

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// coreAPI returns a client for the node's API, using the current administrator kubeconfig. Tests
// poll with it, because starting kubectl for each poll would dominate their cost. Connections are
// not reused, because the node may restart between requests.
func (n *node) coreAPI() (corev1.CoreV1Interface, error) {
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(n.root, "admin.kubeconfig"))
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	tls, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	transport := &http.Transport{TLSClientConfig: tls, DisableKeepAlives: true}
	if n.netns != "" {
		transport.DialContext = testenv.DialIn("/run/netns/" + n.netns)
	}
	wrapped, err := rest.HTTPWrappersForConfig(config, transport)
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	config.QPS = -1 // no limit
	return corev1.NewForConfigAndClient(config, &http.Client{Transport: wrapped, Timeout: waitTimeout})
}

// podsOf returns the pods with the given labels in a namespace, which may be metav1.NamespaceAll.
func (n *node) podsOf(namespace, labels string) ([]v1.Pod, error) {
	api, err := n.coreAPI()
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.bounded()
	defer cancel()
	list, err := api.Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: labels})
	if err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	return list.Items, nil
}

// tryPod returns a pod in the default namespace, or nil if it does not exist.
func (n *node) tryPod(name string) (*v1.Pod, error) {
	api, err := n.coreAPI()
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.bounded()
	defer cancel()
	pod, err := api.Pods(v1.NamespaceDefault).Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("get pod %s: %w", name, err)
	}
	return pod, nil
}

// pod is like tryPod, but fails the test on an error.
func (n *node) pod(name string) *v1.Pod {
	n.t.Helper()
	pod, err := n.tryPod(name)
	if err != nil {
		n.t.Fatal(err)
	}
	return pod
}

// bounded returns a context that expires after waitTimeout. It outlives the test's context so that
// cleanup functions can use it.
func (n *node) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(n.t.Context()), waitTimeout)
}

// await polls check until it returns nil or waitTimeout elapses, and returns its last result.
func await(check func() error) error {
	return testkit.Poll(waitTimeout, check)
}
