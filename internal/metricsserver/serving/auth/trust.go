package auth

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
)

// ConfigMapName is the ConfigMap in kube-system in which kube-apiserver tells aggregated
// servers whom to trust.
const ConfigMapName = "extension-apiserver-authentication"

// FrontProxy says who may name a user in headers, and in which.
type FrontProxy struct {
	// AllowedNames are the common names of the proxy's certificate. None: any.
	AllowedNames                                                   []string
	UsernameHeaders, UIDHeaders, GroupHeaders, ExtraHeaderPrefixes []string
}

// TrustConfig is what overrides the cluster's ConfigMap. Files are re-read when they change.
type TrustConfig struct {
	ClientCAFile     string     // authorities of client certificates; empty: the cluster's
	FrontProxyCAFile string     // authorities of the front proxy; empty: the cluster's
	FrontProxy       FrontProxy // counts only with FrontProxyCAFile, as upstream
}

// Trust is the authorities of clients and of the front proxy. It is the sink of a watch of
// the cluster's ConfigMap, and may be used by many goroutines.
type Trust struct {
	cfg              TrustConfig
	log              *slog.Logger
	clients, proxies *certfile.Pool // nil: the cluster's
	cluster          atomic.Pointer[published]
}

// published is what the ConfigMap says. A pool that it lacks is nil.
type published struct {
	clients, proxies *x509.CertPool
	proxy            FrontProxy
}

// NewTrust returns an error if a file of cfg holds no certificates.
func NewTrust(cfg TrustConfig, log *slog.Logger) (*Trust, error) {
	var errs []error
	open := func(file string) *certfile.Pool {
		if file == "" {
			return nil
		}
		pool := certfile.NewPool(file, nil, func(err error) {
			if err != nil {
				log.Warn("cannot load certificate authorities", "file", file, "err", err)
			}
		})
		errs = append(errs, pool.Err())
		return pool
	}
	t := &Trust{cfg: cfg, log: log, clients: open(cfg.ClientCAFile), proxies: open(cfg.FrontProxyCAFile)}
	t.cluster.Store(&published{})
	return t, errors.Join(errs...)
}

func (t *Trust) clientCAs() *x509.CertPool {
	if t.clients != nil {
		return t.clients.CertPool()
	}
	return t.cluster.Load().clients
}

func (t *Trust) frontProxy() (*x509.CertPool, *FrontProxy) {
	if t.proxies != nil {
		return t.proxies.CertPool(), &t.cfg.FrontProxy
	}
	p := t.cluster.Load()
	return p.proxies, &p.proxy
}

// Put takes up the ConfigMap. One that cannot be read changes nothing.
func (t *Trust) Put(cm *corev1.ConfigMap) {
	p, err := parsePublished(cm.Data)
	if err != nil {
		t.log.Error("cannot read whom the cluster trusts: keeping what it said before", "object", "kube-system/"+ConfigMapName, "err", err)
		return
	}
	t.cluster.Store(p)
}

// Delete keeps what the ConfigMap said, as upstream does: kube-apiserver makes it again.
func (*Trust) Delete(*corev1.ConfigMap) {}

// BeginList does nothing: see Delete.
func (*Trust) BeginList() {}

// EndList warns if nobody is trusted as the front proxy.
func (t *Trust) EndList() {
	if roots, _ := t.frontProxy(); roots == nil {
		t.log.Warn("the cluster names no front proxy, so requests through its API server will be refused: start kube-apiserver with --requestheader-client-ca-file")
	}
}

func parsePublished(data map[string]string) (*published, error) {
	var p published
	for key, pool := range map[string]**x509.CertPool{"client-ca-file": &p.clients, "requestheader-client-ca-file": &p.proxies} {
		if data[key] == "" {
			continue
		}
		if *pool = x509.NewCertPool(); !(*pool).AppendCertsFromPEM([]byte(data[key])) {
			return nil, fmt.Errorf("%s: no certificate in PEM", key)
		}
	}
	for key, list := range map[string]*[]string{
		"requestheader-allowed-names":        &p.proxy.AllowedNames,
		"requestheader-username-headers":     &p.proxy.UsernameHeaders,
		"requestheader-uid-headers":          &p.proxy.UIDHeaders,
		"requestheader-group-headers":        &p.proxy.GroupHeaders,
		"requestheader-extra-headers-prefix": &p.proxy.ExtraHeaderPrefixes,
	} {
		if data[key] == "" {
			continue
		}
		if err := json.Unmarshal([]byte(data[key]), list); err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
	}
	return &p, nil
}
