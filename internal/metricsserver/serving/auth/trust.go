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

// ConfigMapName is the ConfigMap in kube-system where kube-apiserver publishes the CAs and headers
// that aggregated servers should trust.
const ConfigMapName = "extension-apiserver-authentication"

// FrontProxy configures which proxies may assert a user's identity, and in which headers.
type FrontProxy struct {
	// AllowedNames lists the accepted common names of the proxy's certificate. If empty, any is
	// accepted.
	AllowedNames                                                   []string
	UsernameHeaders, UIDHeaders, GroupHeaders, ExtraHeaderPrefixes []string
}

// TrustConfig overrides the cluster's ConfigMap. Files are reloaded when they change.
type TrustConfig struct {
	ClientCAFile     string     // CAs of client certificates; empty means the cluster's
	FrontProxyCAFile string     // CAs of the front proxy; empty means the cluster's
	FrontProxy       FrontProxy // used only with FrontProxyCAFile, as upstream
}

// Trust holds the CAs of clients and of the front proxy. It is the sink of a watch on the cluster's
// ConfigMap, and is safe for concurrent use.
type Trust struct {
	cfg              TrustConfig
	log              *slog.Logger
	clients, proxies *certfile.Pool // nil means the cluster's
	cluster          atomic.Pointer[published]
}

// published is the content of the ConfigMap. A missing pool is nil.
type published struct {
	clients, proxies *x509.CertPool
	proxy            FrontProxy
}

// NewTrust returns a Trust. It fails if a file in cfg contains no certificates.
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

// Put applies the ConfigMap. An invalid one is ignored.
func (t *Trust) Put(cm *corev1.ConfigMap) {
	p, err := parsePublished(cm.Data)
	if err != nil {
		t.log.Error("invalid authentication ConfigMap; keeping the previous version", "object", "kube-system/"+ConfigMapName, "err", err)
		return
	}
	t.cluster.Store(p)
}

// Delete retains the last content, as upstream does, because kube-apiserver recreates the
// ConfigMap.
func (*Trust) Delete(*corev1.ConfigMap) {}

// BeginList does nothing: see Delete.
func (*Trust) BeginList() {}

// EndList warns if no front proxy is trusted.
func (t *Trust) EndList() {
	if roots, _ := t.frontProxy(); roots == nil {
		t.log.Warn("the cluster names no front proxy, so requests through its API server will be rejected: start kube-apiserver with --requestheader-client-ca-file")
	}
}

func parsePublished(data map[string]string) (*published, error) {
	var p published
	for key, pool := range map[string]**x509.CertPool{"client-ca-file": &p.clients, "requestheader-client-ca-file": &p.proxies} {
		if data[key] == "" {
			continue
		}
		*pool = x509.NewCertPool()
		if !(*pool).AppendCertsFromPEM([]byte(data[key])) {
			return nil, fmt.Errorf("%s: no PEM certificate", key)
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
