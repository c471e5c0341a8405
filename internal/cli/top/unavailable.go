package top

import (
	"context"
	"encoding/json"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// whyUnavailable explains a 503 from the aggregator, the part of the API server that forwards requests
// to the metrics server. A metrics server that the aggregator cannot reach, or that rejects the aggregator, is ready,
// yet cannot be queried. Only the APIService shows this, in the status of the aggregator's probes.
func (s *Source) whyUnavailable(ctx context.Context) string {
	const name = "v1beta1.metrics.k8s.io"
	var service struct {
		Spec   struct{ Service struct{ Namespace string } }
		Status struct{ Conditions []metav1.Condition }
	}
	data, err := s.api.RESTClient().Get().AbsPath("/apis/apiregistration.k8s.io/v1/apiservices", name).SetHeader("Accept", "application/json").DoRaw(ctx)
	if err == nil && json.Unmarshal(data, &service) == nil {
		for _, c := range service.Status.Conditions {
			switch {
			case c.Reason == "EndpointsNotFound", c.Reason == "MissingEndpoints":
				return "no pod of the metrics server is ready; a new one becomes ready after its first scrapes, " +
					"and " + shellword.Command("kubectl get pods").Flag("--namespace", service.Spec.Service.Namespace).Quoted() + " shows whether it runs"
			case c.Reason == "FailedDiscoveryCheck" && strings.HasSuffix(c.Message, ": 401"):
				return "the metrics server rejects the certificate of the API server's front proxy; see its log, and check that " +
					"kube-apiserver's --proxy-client-cert-file is valid for --requestheader-client-ca-file and --requestheader-allowed-names"
			case c.Reason == "FailedDiscoveryCheck" && strings.Contains(c.Message, "x509: "):
				return "the API server rejects the metrics server's certificate (" + c.Message + "); check the APIService's caBundle"
			case c.Reason == "FailedDiscoveryCheck" && !strings.Contains(c.Message, "bad status from"):
				// The aggregator probes only a Service that has a ready pod.
				return "the metrics server's pod is ready, but the API server cannot reach it (" + c.Message + "); allow the pod's port in firewalls " +
					"and NetworkPolicies, or set the chart's hostNetwork.enabled if the control plane has no route to pods"
			}
		}
	}
	return "the metrics server is down or not ready, see " + shellword.Command("kubectl describe apiservice", name).Quoted()
}
