package kubelet

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/objects"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/podcertificate"
)

// objectGroup provides the API objects that pods refer to: ConfigMaps, Secrets, claims, tokens and
// certificates.
type objectGroup struct {
	store        *objects.Store
	certificates *podcertificate.Manager
}

func newObjectGroup(e *env) *objectGroup {
	certificates := podcertificate.New(podcertificate.Config{
		Requests: e.Client.PodCertificateRequests,
		Accounts: e.Client.ServiceAccounts,
		Node:     e.NodeName,
		NodeUID:  e.nodeInfo.UID,
		Recorder: e.events,
		Log:      e.logger("podcertificate"),
	})

	cfg := objects.Config{
		Client:       e.Client,
		Certificates: certificates,
		Strategy:     e.ChangeDetection,
		Age:          e.nodeInfo.ObjectTTL,
		PollClaims:   e.Joined,
		Log:          e.logger("objects"),
	}
	if e.Joined {
		cfg.Backoff = listwatch.ClusterBackoff
	}
	if e.checkpointer != nil {
		cfg.Checkpoint = e.checkpointer
	}
	store := objects.New(cfg)

	store.Subscribe(func(types.UID) { e.checkpointer.Trigger() })
	e.objectView.attach(store)
	return &objectGroup{store: store, certificates: certificates}
}
