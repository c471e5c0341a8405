package certmanager

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeconfigfile"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// The errors of LoadKubeconfig, for errors.Is.
var (
	// ErrNoKubeconfig is returned when the file does not exist, or is empty as after a power cut.
	ErrNoKubeconfig = errors.New("no such kubeconfig")
	// ErrNoCertificate is returned when the file names a client certificate that does not exist, as
	// on a node whose first request is still pending.
	ErrNoCertificate = errors.New("the client certificate that it names does not exist")
)

// maxKubeconfigSize limits the file's size in bytes. One with certificates has about 10 KiB.
const maxKubeconfigSize = 1 << 20

// LoadKubeconfig loads a kubeconfig with any credentials that clientcmd supports. It checks that
// the current context and the files it names, relative to the kubeconfig's directory, exist. Errors
// name the file and the remedy. note is a warning about the file's permissions, or empty.
func LoadKubeconfig(path string) (c *rest.Config, note string, err error) {
	data, info, err := regularfile.ReadAll(path, maxKubeconfigSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, "", fmt.Errorf("kubeconfig %s: %w", path, ErrNoKubeconfig)
	}
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig: %w", err)
	}
	if info.Mode().Perm()&0o077 != 0 {
		note = fmt.Sprintf("%s (mode %04o) contains or refers to credentials and is readable by other users: %s", path, info.Mode().Perm(), shellword.Command("chmod 600", path))
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return nil, "", fmt.Errorf("kubeconfig %s is empty: %w", path, ErrNoKubeconfig)
	}

	config, err := clientcmd.Load(data)
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig: %w", kubeconfigfile.Explain(err, path))
	}
	for _, c := range config.Clusters {
		c.LocationOfOrigin = path
	}

	for _, u := range config.AuthInfos {
		u.LocationOfOrigin = path
	}
	if err := clientcmd.ResolveLocalPaths(config); err != nil {
		return nil, "", fmt.Errorf("kubeconfig %s: %w", path, err)
	}
	if err := check(path, config); err != nil {
		return nil, "", err
	}

	c, err = clientcmd.NewDefaultClientConfig(*config, nil).ClientConfig()
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig %s: %w", path, kubeconfigfile.Explain(err, path))
	}
	return c, note, nil
}

// check reports the errors that clientcmd ignores or reports without a name.
func check(path string, config *clientcmdapi.Config) error {
	current, ok := config.Contexts[config.CurrentContext]
	if config.CurrentContext == "" || !ok {
		return fmt.Errorf("kubeconfig %s: its current-context is %q, which it does not define: %s",
			path, config.CurrentContext, shellword.Command("kubectl config use-context NAME").Flag("--kubeconfig", path))
	}
	cluster, ok := config.Clusters[current.Cluster]
	if !ok {
		return fmt.Errorf("kubeconfig %s: its current context names the cluster %q, which it does not define: %s …",
			path, current.Cluster, shellword.Command("kubectl config set-cluster", current.Cluster).Flag("--kubeconfig", path))
	}
	if current.AuthInfo != "" && config.AuthInfos[current.AuthInfo] == nil {
		return fmt.Errorf("kubeconfig %s: its current context names the user %q, which it does not define: %s …",
			path, current.AuthInfo, shellword.Command("kubectl config set-credentials", current.AuthInfo).Flag("--kubeconfig", path))
	}

	user := config.AuthInfos[current.AuthInfo]
	usesCertificateFile := user != nil && user.ClientCertificate != "" && len(user.ClientCertificateData) == 0
	if usesCertificateFile {
		if _, err := os.Stat(user.ClientCertificate); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("kubeconfig %s: %w: %s", path, ErrNoCertificate, user.ClientCertificate)
		}
	}
	if u, err := url.Parse(cluster.Server); err != nil || u.Host == "" {
		return fmt.Errorf("kubeconfig %s: the server of the cluster %q is %q: write its address, such as https://10.0.0.1:6443", path, current.Cluster, cluster.Server)
	}
	return nil
}

// WriteKubeconfig writes a kubeconfig, mode 0600, for the API of c. pair is the path of the file
// that contains both the client certificate and its key.
func WriteKubeconfig(path string, c *rest.Config, pair string) error {
	cluster := &clientcmdapi.Cluster{
		Server:                   c.Host + c.APIPath,
		InsecureSkipTLSVerify:    c.Insecure,
		CertificateAuthority:     c.CAFile, // not its content, so that the CA can be rotated
		CertificateAuthorityData: c.CAData,
		TLSServerName:            c.ServerName,
	}
	// clientcmd builds c.Proxy from the kubeconfig's proxy-url, so it returns that URL for any request.
	if c.Proxy != nil {
		if u, err := c.Proxy(nil); err == nil && u != nil {
			cluster.ProxyURL = u.String()
		}
	}

	const name = "default"
	data, err := clientcmd.Write(clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{name: cluster},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{name: {ClientCertificate: pair, ClientKey: pair}},
		Contexts:       map[string]*clientcmdapi.Context{name: {Cluster: name, AuthInfo: name, Namespace: name}},
		CurrentContext: name,
	})
	if err != nil {
		return fmt.Errorf("encode a kubeconfig: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("create the kubeconfig's directory: %w", err)
	}
	return atomicfile.Write(path, data, 0o600)
}
