package localapi

import (
	"context"
	"errors"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

// DryRunPod sends the creation of a pod through admission without storing it, and returns the admitted pod. The
// request has the identity of a controller, which is named by its service account in kube-system.
func (s *Server) DryRunPod(ctx context.Context, controller string, pod *v1.Pod) (*v1.Pod, error) {
	a := s.api.Load()
	if a == nil {
		return nil, errors.New("the API is not serving")
	}
	config := s.components.clientConfig(a.loopback, "holdfast", serviceaccount.MakeUsername(metav1.NamespaceSystem, controller))
	config.WarningHandlerWithContext = rest.NoWarnings{}
	client, err := corev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return client.Pods(pod.Namespace).Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
}
