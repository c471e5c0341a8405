package instance

import (
	"fmt"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// AdminConfig returns the configuration for a client of the embedded API that has the administrator's
// permissions. The client has no rate limit, because the API is on this host.
func (in *Instance) AdminConfig() (*rest.Config, error) {
	config, err := clientcmd.BuildConfigFromFlags("", in.Kubeconfig())
	if err != nil {
		return nil, fmt.Errorf("read the administrator's kubeconfig: %w", err)
	}
	config.QPS = -1
	return config, nil
}
