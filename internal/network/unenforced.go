package network

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	networkinginformers "k8s.io/client-go/informers/networking/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// unenforcedHint returns what the operator of a node that does not enforce NetworkPolicies can do.
func unenforcedHint(cfg nodeconfig.Config) shellword.Remedy {
	if cfg.ContainerRuntimeEndpoint != "" {
		return "only the network plugin of the external runtime can enforce it"
	}
	return "once it allows the traffic that its pods need, set network.enforcePolicies to true in the configuration file and restart the agent"
}

// ReportUnenforced reports a warning for each NetworkPolicy until ctx is done.
func ReportUnenforced(ctx context.Context, cfg nodeconfig.Config, client kubernetes.Interface, status *control.StatusRegistry) error {
	informer := networkinginformers.NewNetworkPolicyInformer(client, metav1.NamespaceAll, 0, nil)
	report := func(any) {
		var problems []health.Problem
		for _, obj := range informer.GetStore().List() {
			name := cache.MetaObjectToName(obj.(metav1.Object))
			problems = append(problems, health.Problem{
				Code:     health.NetworkPolicyNotEnforced,
				Severity: health.Warning,
				Object:   health.Object{Kind: "NetworkPolicy", Namespace: name.Namespace, Name: name.Name},
				Message:  advice.NetworkPolicy(name.String()),
				Hint:     unenforcedHint(cfg),
			})
		}
		status.SetProblems("network policies", problems)
	}
	if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: report, DeleteFunc: report}); err != nil {
		return err
	}
	informer.RunWithContext(ctx)
	return nil
}
