package holdfastcmd

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeconfigfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// clusterFlags select the API that a command queries.
type clusterFlags struct {
	kubeconfig, context string
	// namespace is not set by addTo. Only the commands about pods define its flag.
	namespace string
}

func (f *clusterFlags) addTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.kubeconfig, "kubeconfig", "", "kubeconfig of the cluster to query (default $KUBECONFIG, else this host's node)")
	flags.StringVar(&f.context, "context", "", "context of the kubeconfig to use")
}

// source returns a source of usage stats for the cluster that config selects.
func (f *clusterFlags) source(g *global) (_ *top.Source, namespace string, err error) {
	config, namespace, err := f.config(g)
	if err != nil {
		return nil, "", err
	}
	config.QPS = -1 // No rate limit is needed: each node is queried only once or twice.
	api, err := corev1.NewForConfig(config)
	if err != nil {
		return nil, "", fmt.Errorf("create the API client: %w", err)
	}
	return top.New(api), namespace, nil
}

// config returns the client configuration and namespace of the cluster that the user selected, or
// else of this host's node.
func (f *clusterFlags) config(g *global) (*rest.Config, string, error) {
	config, loader, err := f.load(g)
	if err != nil {
		return nil, "", err
	}
	namespace, _, err := loader.Namespace()
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig: %w", err)
	}
	return config, namespace, nil
}

// load is like config, but returns the loaded kubeconfig in place of the namespace.
func (f *clusterFlags) load(g *global) (*rest.Config, clientcmd.ClientConfig, error) {
	rules := &clientcmd.ClientConfigLoadingRules{ExplicitPath: f.kubeconfig}
	if f.kubeconfig == "" && os.Getenv(clientcmd.RecommendedConfigPathEnvVar) != "" {
		rules = clientcmd.NewDefaultClientConfigLoadingRules()
	} else if f.kubeconfig == "" {
		in, err := g.open()
		if err != nil {
			return nil, nil, err
		}
		if err := checkAPI(in); err != nil {
			return nil, nil, &exitError{exitNotRunning, fmt.Errorf("%w, or name a cluster with --kubeconfig", err)}
		}
		rules.ExplicitPath = in.Kubeconfig()
	}

	overrides := &clientcmd.ConfigOverrides{CurrentContext: f.context, Context: clientcmdapi.Context{Namespace: f.namespace}}
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
	config, err := loader.ClientConfig()
	switch {
	case clientcmd.IsEmptyConfig(err) && rules.ExplicitPath == "":
		return nil, nil, fmt.Errorf("kubeconfig: no cluster in %s, which KUBECONFIG names: correct it, or unset it for this host's node", strings.Join(rules.GetLoadingPrecedence(), ", "))
	case clientcmd.IsEmptyConfig(err):
		return nil, nil, fmt.Errorf("kubeconfig: no cluster in %s", rules.ExplicitPath)
	case err != nil:
		return nil, nil, fmt.Errorf("kubeconfig: %w", kubeconfigfile.Explain(err, rules.GetLoadingPrecedence()...))
	}
	return config, loader, nil
}

// contextNamespace returns the namespace that the selected context names, or "". loader is a result of load.
func (f *clusterFlags) contextNamespace(loader clientcmd.ClientConfig) string {
	kubeconfig, _ := loader.RawConfig() // It is loaded already.
	if current := kubeconfig.Contexts[cmp.Or(f.context, kubeconfig.CurrentContext)]; current != nil {
		return current.Namespace
	}
	return ""
}

// checkAPI returns an error if this user cannot use the API of this host's node.
func checkAPI(in *instance.Instance) error {
	if err := in.CheckAccess(); err != nil {
		if unix.Access(in.Kubeconfig(), unix.R_OK) == nil {
			return nil // the administrator has shared the credentials
		}
		return fmt.Errorf(`%w; for read-only access without sudo, save the output of "sudo holdfast kubeconfig --user NAME" in a file, and set KUBECONFIG to it`, err)
	}
	if _, running := in.Running(); !running {
		return fmt.Errorf("the node in %s is not running: start it with %q", in.Root, in.UpCommand())
	}
	return nil
}
