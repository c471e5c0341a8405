package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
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

// running waits until a pod is Ready, and returns it.
func (n *node) running(name string) *v1.Pod {
	n.t.Helper()
	var pod *v1.Pod
	n.eventually(fmt.Sprintf("pod %s is Ready", name), func() error {
		pod = n.pod(name)
		if pod == nil {
			return errors.New("no such pod")
		}
		for _, c := range pod.Status.Conditions {
			if c.Type == v1.PodReady && c.Status == v1.ConditionTrue {
				return nil
			}
		}
		return fmt.Errorf("status: %+v", pod.Status)
	})
	return pod
}

// podsOfApp returns the pods with a label app that are not being deleted.
func (n *node) podsOfApp(app string) []v1.Pod {
	n.t.Helper()
	pods, err := n.podsOf("default", "app="+app)
	if err != nil {
		n.t.Fatal(err)
	}
	return slices.DeleteFunc(pods, func(pod v1.Pod) bool { return pod.DeletionTimestamp != nil })
}

// ended waits until a pod is gone from the API.
func (n *node) ended(pod string) {
	n.t.Helper()
	n.eventually(pod+" is gone", func() error {
		if n.pod(pod) != nil {
			return errors.New("the pod still exists")
		}
		return nil
	})
}

// containers returns the IDs and restart counts of a pod's containers.
func containers(pod *v1.Pod) string {
	var b strings.Builder
	for _, c := range pod.Status.ContainerStatuses {
		fmt.Fprintf(&b, "%s %s %d\n", c.Name, c.ContainerID, c.RestartCount)
	}
	return b.String()
}

// busyboxPod starts a pod that runs a shell script. container holds additional container fields,
// indented by four. The grace period is one second unless spec sets it.
func (n *node) busyboxPod(name, script, container, spec string) {
	n.t.Helper()
	if !strings.Contains(spec, "terminationGracePeriodSeconds:") {
		spec += "  terminationGracePeriodSeconds: 1\n"
	}
	n.kubectlIn(fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata:
  name: %s
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: %s
    imagePullPolicy: Never
    command: [sh, -c, %q]
%s%s`, name, busyboxImage, script, container, spec), "apply", "-f", "-")
}

// raw queries the kubelet through the API server.
func (n *node) raw(path string) ([]byte, error) {
	api, err := n.coreAPI()
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.bounded()
	defer cancel()
	return api.RESTClient().Get().RequestURI("/api/v1/nodes/" + n.name + "/proxy" + path).Do(ctx).Raw()
}

// summary returns the reported stats of the node and of a pod.
func (n *node) summary(pod string) (*statsapi.Summary, *statsapi.PodStats, error) {
	data, err := n.raw("/stats/summary")
	if err != nil {
		return nil, nil, err
	}
	var s statsapi.Summary
	if err := json.Unmarshal(data, &s); err != nil {
		return nil, nil, err
	}
	for i := range s.Pods {
		if s.Pods[i].PodRef.Name == pod {
			return &s, &s.Pods[i], nil
		}
	}
	return nil, nil, fmt.Errorf("the summary has no pod %s", pod)
}
