package registries

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"golang.org/x/net/http/httpproxy"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"oras.land/oras-go/v2/registry/remote/auth"
)

// lookupTimeout limits the requests of one lookup to one endpoint.
const lookupTimeout = 30 * time.Second

// A Query requests the image that a tag refers to.
type Query struct {
	Image string
	// Credentials are the kubelet's credentials for the image, in order.
	Credentials []*runtimeapi.AuthConfig
	// IsPresent reports whether the node has the image of a digest. Its manifests are then not
	// downloaded, which Docker Hub would count as a pull.
	IsPresent func(digest string) bool
}

// A Target is the image that a tag refers to.
type Target struct {
	Digest string // of the index or manifest
	// IDs has the image ID for each variant of the host's architecture. It is empty if the image is present.
	IDs []string
}

// LookUp resolves a tag for a dry run, since the CRI can only pull. It uses the endpoints and credentials
// of a pull, in the same order. hostsDir is the argument of WriteHosts. LookUp returns
// [errors.ErrUnsupported] if only containerd knows how to reach the registry.
func (a Access) LookUp(ctx context.Context, hostsDir string, q Query) (Target, error) {
	name, err := reference.ParseDockerRef(q.Image)
	if err != nil {
		return Target{}, fmt.Errorf("look up %q: %w", q.Image, err)
	}
	registry := reference.Domain(name)
	tagged, ok := name.(reference.NamedTagged)
	if !ok || a.incomplete || hasForeignHosts(hostsDir, registry) {
		return Target{}, errors.ErrUnsupported
	}

	if len(q.Credentials) == 0 {
		q.Credentials = []*runtimeapi.AuthConfig{nil}
	}
	var attempts []*runtimeapi.AuthConfig
	for _, given := range q.Credentials {
		attempts = append(attempts, a.attempts(registry, reference.Path(name), given)...)
	}

	var failures []string
	endpoints := a.resolvers(registry)
	for _, credentials := range attempts {
		for _, e := range endpoints {
			target, err := a.lookUpAt(ctx, e, credentials, tagged, q.IsPresent)
			if err == nil {
				return target, nil
			}
			isPlain := func(other Endpoint) bool { return other.URL == "http://"+e.host() }
			if errors.Is(err, http.ErrSchemeMismatch) && slices.ContainsFunc(endpoints, isPlain) {
				continue // The attempt without TLS has the cause.
			}
			if failure := e.host() + ": " + err.Error(); !slices.Contains(failures, failure) {
				failures = append(failures, failure)
			}
		}
	}
	return Target{}, fmt.Errorf("look up %q: %s", q.Image, cmp.Or(strings.Join(failures, "; "), "no endpoint has the capability resolve"))
}

// hasForeignHosts reports whether containerd configures a registry from files that Holdfast did not write.
func hasForeignHosts(hostsDir, registry string) bool {
	for _, name := range []string{strings.Replace(registry, ":", "_", 1) + "_", registry, "_default"} {
		dir := filepath.Join(hostsDir, name)
		if _, err := os.Stat(dir); err == nil {
			return !isManaged(filepath.Join(dir, hostsFile))
		}
	}
	return false
}

// resolvers returns the endpoints that are trusted to resolve a registry's tags.
func (a Access) resolvers(registry string) []Endpoint {
	all := slices.Clone(a.endpoints(registry))
	server := url.URL{Host: registry}
	onLoopback := server.Hostname() == "localhost" || net.ParseIP(server.Hostname()).IsLoopback()
	if onLoopback && len(all) > len(a.configuredEndpoints(registry)) {
		// By default, containerd accepts any certificate on loopback, and plain HTTP on other ports than 443.
		all[len(all)-1].InsecureSkipVerify = true
		if cmp.Or(server.Port(), "443") != "443" {
			all = append(all, Endpoint{URL: "http://" + registry})
		}
	}
	return slices.DeleteFunc(all, func(e Endpoint) bool {
		return len(e.Capabilities) > 0 && !slices.Contains(e.Capabilities, "resolve")
	})
}

func (a Access) lookUpAt(ctx context.Context, e Endpoint, credentials *runtimeapi.AuthConfig, name reference.NamedTagged, isPresent func(string) bool) (Target, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	tlsConfig, err := e.tlsConfig()
	if err != nil {
		return Target{}, err
	}
	transport := &http.Transport{TLSClientConfig: tlsConfig, Proxy: a.cfg.Proxy.forRequest}
	defer transport.CloseIdleConnections()

	client := &auth.Client{Client: &http.Client{Transport: transport}, Cache: auth.NewCache()}
	if server := (Endpoint{URL: credentials.GetServerAddress()}); server.URL == "" || server.host() == e.host() {
		client.Credential = auth.StaticCredential(e.host(), auth.Credential{
			Username: credentials.GetUsername(), Password: credentials.GetPassword(), RefreshToken: credentials.GetIdentityToken(),
		})
	}
	m := manifests{client: client, host: e.host(), url: e.api() + "/" + reference.Path(name) + "/manifests/"}
	if registry := reference.Domain(name); !sameHost(e.host(), registry) {
		m.query = "?ns=" + url.QueryEscape(registry)
	}

	digest, err := m.head(ctx, name.Tag())
	if err != nil {
		return Target{}, err
	}
	if digest != "" && isPresent(digest) {
		return Target{Digest: digest}, nil
	}
	return m.target(ctx, cmp.Or(digest, name.Tag()))
}

func (e Endpoint) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{InsecureSkipVerify: e.InsecureSkipVerify}
	if e.CAFile != "" {
		pem, err := os.ReadFile(e.CAFile)
		if err != nil {
			return nil, err
		}
		config.RootCAs, err = x509.SystemCertPool()
		if err != nil {
			return nil, err
		}
		config.RootCAs.AppendCertsFromPEM(pem)
	}
	if e.ClientCertFile != "" {
		certificate, err := tls.LoadX509KeyPair(e.ClientCertFile, e.ClientKeyFile)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

// forRequest returns the proxy that containerd would use for a request, or nil.
func (p Proxy) forRequest(req *http.Request) (*url.URL, error) {
	config := httpproxy.FromEnvironment()
	config.HTTPProxy = cmp.Or(p.HTTPProxy, config.HTTPProxy)
	config.HTTPSProxy = cmp.Or(p.HTTPSProxy, config.HTTPSProxy)
	config.NoProxy = cmp.Or(p.NoProxy, config.NoProxy)
	return config.ProxyFunc()(req.URL)
}
