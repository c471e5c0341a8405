// Package certmanager manages a cluster node's credentials: the client certificate, or other
// kubeconfig credentials, for the API, and the serving certificate of the kubelet API.
//
// It reads kubeconfigs and certificates. It writes the certificate directory, in upstream's layout
// (see Store), and the kubeconfig of a node that had only a bootstrap kubeconfig. It requests
// certificates through CertificateSigningRequests and renews them before they expire. A request has
// one key and one object, however often the agent restarts. Only API requests block while a
// certificate is pending.
//
// The methods of an Identity are safe for concurrent use; Run must be called only once.
package certmanager

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
)

// Config configures an Identity.
type Config struct {
	Node string
	// Kubeconfig is the path of the node's kubeconfig. The file may be missing if Bootstrap is set.
	// If it is empty, the Identity has only a serving certificate.
	Kubeconfig string
	// Bootstrap is the kubeconfig used to request the first certificate. It is read at each
	// attempt. Optional.
	Bootstrap string
	// Dir is the certificate directory. It is created if needed.
	Dir string
	// Rotate is upstream's rotateCertificates.
	Rotate bool
	// ServerBootstrap is upstream's serverTLSBootstrap.
	ServerBootstrap bool
	// ServingCert and ServingKey are PEM files, reloaded when they change. Set both or neither.
	// With ServerBootstrap they may be missing, and are served until a certificate is issued.
	ServingCert, ServingKey string
	// ClientAlgorithm and ServerAlgorithm apply to new keys. Default: ECDSA-P256, but RSA-2048 for a
	// self-signed certificate.
	ClientAlgorithm, ServerAlgorithm keyalgorithm.Name
	// Addresses returns the node's addresses, for its serving certificate. Only Run calls it.
	Addresses func() []corev1.NodeAddress

	Metrics prometheus.Registerer
	Log     *slog.Logger
}

// An Identity manages a node's credentials.
type Identity struct {
	cfg     Config
	log     *slog.Logger
	api     *rest.Config // copy before modifying
	client  *manager     // nil if the kubeconfig is used unchanged
	server  *manager     // nil unless the cluster issues the serving certificate
	serving func() (*tls.Certificate, error)
	stopped chan struct{} // closed when Run returns
}

// New loads the node's credentials and generates those that need no signer. It starts nothing.
func New(cfg Config) (*Identity, error) {
	i := &Identity{cfg: cfg, log: cfg.Log.With("component", "certificates"), stopped: make(chan struct{})}
	if err := os.MkdirAll(cfg.Dir, 0o755); err != nil {
		return nil, fmt.Errorf("create the certificate directory: %w", err)
	}
	if cfg.Kubeconfig != "" {
		if err := i.openClient(); err != nil {
			return nil, err
		}
	}
	return i, i.openServing()
}

// Run requests and renews the certificates until ctx is done.
func (i *Identity) Run(ctx context.Context) error {
	defer close(i.stopped)
	var wg sync.WaitGroup
	for _, m := range []*manager{i.client, i.server} {
		if m != nil {
			wg.Go(func() { m.run(ctx) })
		}
	}
	<-ctx.Done()
	wg.Wait()
	return nil
}

// Client returns a copy of the API client configuration.
func (i *Identity) Client() *rest.Config { return rest.CopyConfig(i.api) }

// Certificate returns the serving certificate of the kubelet API.
func (i *Identity) Certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) { return i.serving() }

// openClient selects the credentials for the API. An empty file counts as missing.
//
//	kubeconfig                        bootstrap  result
//	valid certificate, token or exec  any        the kubeconfig's credentials
//	expired certificate               set        request a new certificate
//	expired certificate               unset      error
//	file or its certificate missing   set        request a new certificate
//	file or its certificate missing   unset      error
func (i *Identity) openClient() error {
	store := NewStore(i.cfg.Dir, "kubelet-client")
	config, note, err := LoadKubeconfig(i.cfg.Kubeconfig)
	if note != "" {
		i.log.Warn("kubeconfig is readable by other users", "detail", note)
	}
	lacksCredentials := errors.Is(err, ErrNoKubeconfig) || errors.Is(err, ErrNoCertificate)
	if lacksCredentials && i.cfg.Bootstrap != "" {
		return i.firstBootstrap(store)
	}
	if lacksCredentials {
		return fmt.Errorf("%w: write one (kubeadm join does), or give one with a token in --bootstrap-kubeconfig, so that the node can request a certificate", err)
	}
	if err != nil {
		return err
	}

	first, usesCertificate, err := clientCertificate(config, store)
	switch {
	case err != nil && i.cfg.Bootstrap == "":
		return fmt.Errorf("kubeconfig %s: %w", i.cfg.Kubeconfig, err)
	case err != nil:
		i.log.Warn("cannot use the kubeconfig's certificate; requesting a new one", "err", err)
	}

	if i.cfg.Rotate && first != nil && !expired(first) {
		if err := seedStore(store, config); err != nil {
			i.log.Warn("cannot copy the kubeconfig's certificate into the certificate directory", "err", err)
		}
	}
	if usesCertificate && (i.cfg.Rotate || i.cfg.Bootstrap != "") {
		return i.manageClient(store, config, first)
	}

	// client-go reloads everything else itself: tokens, token files, exec plugins and certificate
	// files.
	i.api = config
	if usesCertificate {
		return i.checkUsable(first)
	}
	return nil
}

// seedStore copies the certificate and key that a kubeconfig embeds into an empty store. "kubeadm
// init" points the kubeconfig at the store only if it finds a [Pair] there. Otherwise the
// kubeconfig, which kubeadm uses too, expires after a year.
func seedStore(store *Store, config *rest.Config) error {
	_, err := store.Current()
	isEmpty := errors.Is(err, ErrEmptyStore)
	embedsPair := len(config.CertData) > 0 && len(config.KeyData) > 0
	if !isEmpty || !embedsPair {
		return nil
	}
	_, err = store.Put(config.CertData, config.KeyData)
	return err
}

// firstBootstrap prepares to request the first certificate.
func (i *Identity) firstBootstrap(store *Store) error {
	config, note, err := LoadKubeconfig(i.cfg.Bootstrap)
	if err != nil {
		return fmt.Errorf("--bootstrap-kubeconfig: %w", err)
	}
	if note != "" {
		i.log.Warn("kubeconfig is readable by other users", "detail", note)
	}

	// Removing the kubeconfig asks for a new identity, possibly in another cluster.
	if err := store.Clear(); err != nil {
		return err
	}
	config = rest.AnonymousClientConfig(config)
	// As upstream, write the kubeconfig before the certificate exists. After a crash the agent
	// resumes the same request, with the same key.
	if err := WriteKubeconfig(i.cfg.Kubeconfig, config, store.CurrentFile()); err != nil {
		return fmt.Errorf("write --kubeconfig: %w", err)
	}
	return i.manageClient(store, config, nil)
}

// clientCertificate returns the client certificate that a kubeconfig embeds or names.
// usesCertificate reports whether the kubeconfig authenticates with a certificate at all. pair is
// nil if that certificate has not been issued yet.
func clientCertificate(config *rest.Config, store *Store) (pair *tls.Certificate, usesCertificate bool, err error) {
	switch {
	case len(config.CertData) > 0 && len(config.KeyData) > 0:
		c, err := tls.X509KeyPair(config.CertData, config.KeyData)
		if err != nil {
			return nil, true, fmt.Errorf("its client certificate: %w", err)
		}
		return &c, true, nil
	case config.CertFile == "" || config.KeyFile == "":
		return nil, false, nil
	case config.CertFile == store.CurrentFile():
		current, err := store.Current()
		if errors.Is(err, ErrEmptyStore) {
			err = nil
		}
		return current.Certificate, true, err
	}

	c, err := readPair(config.CertFile, config.KeyFile)
	if err != nil {
		return nil, true, fmt.Errorf("its client certificate: %w", err)
	}
	return c, true, nil
}

// manageClient creates the manager of the client certificate, and makes API requests use the
// manager's certificate. first is the kubeconfig's certificate, or nil.
func (i *Identity) manageClient(store *Store, config *rest.Config, first *tls.Certificate) error {
	i.api = rest.AnonymousClientConfig(config)
	m := newManager(managerConfig{
		what:      "client certificate",
		store:     store,
		algorithm: i.cfg.ClientAlgorithm,
		first:     first,
		renew:     i.cfg.Rotate,
		signer:    certificatesv1.KubeAPIServerClientKubeletSignerName,
		usage:     certificatesv1.UsageClientAuth,
		template:  func() *x509.CertificateRequest { return &x509.CertificateRequest{Subject: subject(i.cfg.Node)} },
		client:    i.requestClient,
		addRemedy: i.explain,
		metrics:   clientMetrics(i.cfg.Metrics),
		log:       i.log.With("source", "client"),
	})
	if i.cfg.Bootstrap == "" {
		if err := i.checkUsable(m.get()); err != nil {
			return err
		}
	}

	i.client = m
	t, err := newTransport(m, i.stopped, i.api)
	if err != nil {
		return err
	}
	i.api.Transport = t
	i.api.TLSClientConfig = rest.TLSClientConfig{} // the transport carries the TLS configuration
	i.api.Dial = nil
	i.api.Proxy = nil
	return nil
}

// checkUsable returns an error if c is nil or expired.
func (i *Identity) checkUsable(c *tls.Certificate) error {
	switch {
	case c == nil:
		return fmt.Errorf("the client certificate of kubeconfig %s does not exist: give a kubeconfig with a token in --bootstrap-kubeconfig (kubeadm token create), so that the node can request one", i.cfg.Kubeconfig)
	case expired(c):
		return i.errExpired(c)
	}
	return nil
}

func (i *Identity) errExpired(c *tls.Certificate) error {
	return fmt.Errorf("the client certificate of kubeconfig %s expired on %s: give a kubeconfig with a token in --bootstrap-kubeconfig (kubeadm token create), so that the node can request a new one",
		i.cfg.Kubeconfig, c.Leaf.NotAfter.UTC().Format("2006-01-02 15:04:05 MST"))
}

// requestClient returns the client for requesting a client certificate. If valid is set, it
// authenticates with the current certificate. Otherwise it uses the bootstrap kubeconfig, which it
// reads again.
func (i *Identity) requestClient(valid bool) (kubeapi.CertificateSigningRequests, error) {
	config := i.Client()
	if !valid {
		if i.cfg.Bootstrap == "" {
			return nil, i.errExpired(i.client.get())
		}
		var err error
		config, _, err = LoadKubeconfig(i.cfg.Bootstrap)
		if err != nil {
			return nil, fmt.Errorf("--bootstrap-kubeconfig: %w", err)
		}
	}
	return newRequests(config)
}

func newRequests(config *rest.Config) (kubeapi.CertificateSigningRequests, error) {
	client, err := kubeapi.New(config)
	if err != nil {
		return nil, err
	}
	return client.CertificateSigningRequests, nil
}

// openServing selects the serving certificate: issued by the cluster, from configured files, or
// self-signed.
func (i *Identity) openServing() error {
	c := i.cfg
	switch {
	case c.ServerBootstrap:
		return i.manageServing()
	case c.ServingCert != "":
		pair := certfile.NewPair(c.ServingCert, c.ServingKey, LogReload(c.Log, c.ServingCert))
		if pair.Certificate() == nil {
			return fmt.Errorf("tlsCertFile and tlsPrivateKeyFile: %w", pair.Err())
		}
		i.serving = func() (*tls.Certificate, error) { return pair.Certificate(), nil }
		return nil
	}
	pair, err := selfSigned(c.Dir, c.Node, cmp.Or(c.ServerAlgorithm, keyalgorithm.RSA2048))
	i.serving = func() (*tls.Certificate, error) { return pair, nil }
	return err
}

// manageServing creates the manager of a serving certificate that the cluster issues.
func (i *Identity) manageServing() error {
	var first *tls.Certificate
	if i.cfg.ServingCert != "" {
		var err error
		first, err = readPair(i.cfg.ServingCert, i.cfg.ServingKey)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("tlsCertFile and tlsPrivateKeyFile: %w", err)
		}
	}

	m := newManager(managerConfig{
		what:      "serving certificate",
		store:     NewStore(i.cfg.Dir, "kubelet-server"),
		algorithm: i.cfg.ServerAlgorithm,
		first:     first,
		renew:     true,
		signer:    certificatesv1.KubeletServingSignerName,
		usage:     certificatesv1.UsageServerAuth,
		template:  func() *x509.CertificateRequest { return servingTemplate(i.cfg.Node, i.cfg.Addresses()) },
		client: func(bool) (kubeapi.CertificateSigningRequests, error) {
			return newRequests(i.Client())
		},
		addRemedy: func(_ bool, err error) error { return err },
		metrics:   serverMetrics(i.cfg.Metrics),
		log:       i.log.With("source", "server"),
	})
	i.server = m
	i.serving = func() (*tls.Certificate, error) {
		if c := m.get(); c != nil {
			return c, nil
		}
		return nil, m.state()
	}
	return nil
}

// LogReload returns a callback for package certfile that logs each reload of file.
func LogReload(log *slog.Logger, file string) func(error) {
	log = log.With("component", "certificates", "file", file)
	return func(err error) {
		if err != nil {
			log.Warn("cannot reload certificates; keeping the previous ones", "err", err)
			return
		}
		log.Info("reloaded certificates")
	}
}
