package manager

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
)

// An identity is how a controller appears in a cluster whose kube-controller-manager runs with
// --use-service-account-credentials, as those of kubeadm and k3s do.
type identity struct {
	program  string // the field manager
	username string
}

var (
	apiServer         = identity{"kube-apiserver", user.APIServerUser}
	controllerManager = identity{"kube-controller-manager", user.KubeControllerManager}
	scheduler         = identity{"kube-scheduler", user.KubeScheduler}
)

// account returns the identity of a controller that has a service account in kube-system.
func account(name string) identity {
	return identity{controllerManager.program, serviceaccount.MakeUsername(metav1.NamespaceSystem, name)}
}

// A client is one controller's access to the API. All clients share one connection.
type client struct {
	*kubernetes.Clientset

	metadata metadata.Interface
	config   *rest.Config
}

func (m *Manager) newClient(id identity) (c client, err error) {
	c.config = m.cfg.As(id.program, id.username)
	c.Clientset, err = kubernetes.NewForConfig(c.config)
	if err != nil {
		return client{}, err
	}
	c.metadata, err = metadata.NewForConfig(c.config)
	return c, err
}
