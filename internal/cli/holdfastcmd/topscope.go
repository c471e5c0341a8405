package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// resolveName returns the scope of a workload's or an application's current pods, if scope.Pod names one of those
// and no pod. Otherwise it returns the scope unchanged.
func (f *topFlags) resolveName(ctx context.Context, g *global, scope top.Scope) (top.Scope, error) {
	if scope.Pod == "" {
		return scope, nil
	}
	config, _, err := f.config(g)
	if err != nil {
		return top.Scope{}, err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return top.Scope{}, fmt.Errorf("create the API client: %w", err)
	}

	isQualified := strings.Contains(scope.Pod, "/")
	if !isQualified && mayHavePod(ctx, client, scope.Namespace, scope.Pod) {
		return scope, nil
	}
	found, err := f.find(ctx, podSearch{client: client, node: ownNode(g, config), namespace: scope.Namespace}, scope.Pod)
	if errors.Is(err, podlogs.ErrNoPods) && !isQualified {
		return scope, nil // a kubelet may run a pod that the API lacks
	}
	if err != nil {
		return top.Scope{}, err
	}
	pods, _, err := found.Pods(ctx)
	if err != nil {
		return top.Scope{}, err
	}

	scope.Pod = ""
	scope.Members = map[types.NamespacedName]workload.Key{}
	for _, pod := range pods {
		scope.Members[types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}] = workload.Of(pod)
		if pod.Namespace != scope.Namespace {
			scope.Namespace = ""
		}
	}
	return scope, nil
}

// mayHavePod is false only if the API says that no pod has the name. A user may be allowed to read usage but not pods.
func mayHavePod(ctx context.Context, client kubernetes.Interface, namespace, name string) bool {
	byName := fields.OneTermEqualSelector("metadata.name", name).String()
	pods, err := client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{FieldSelector: byName})
	return err != nil || len(pods.Items) > 0
}
