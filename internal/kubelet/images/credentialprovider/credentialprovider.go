// Package credentialprovider obtains registry credentials from the upstream kubelet's image
// credential provider plugins.
//
// A plugin is executed for each image that matches its configuration. It reads a
// CredentialProviderRequest, optionally with a token of the pod's service account, from standard
// input and writes a CredentialProviderResponse. Responses are cached in memory for the duration
// that they specify.
//
// All methods are safe for concurrent use and run plugins in the caller's goroutine. Requests for
// the same image and account are serialized; others run in parallel. A plugin that exceeds its
// timeout, or whose caller is cancelled, is killed with its process group.
package credentialprovider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1"
	records "k8s.io/kubelet/config/v1beta1"
	credentialproviderapi "k8s.io/kubelet/pkg/apis/credentialprovider/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// accounts provides service accounts and their tokens.
type accounts interface {
	GetServiceAccount(ctx context.Context, namespace, name string) (*v1.ServiceAccount, error)
	Token(ctx context.Context, namespace, serviceAccount string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error)
}

// Config configures Plugins. Fields are required unless noted otherwise.
type Config struct {
	Providers *ProviderConfig
	Accounts  accounts
	Metrics   prometheus.Registerer // optional
	Log       *slog.Logger

	Environ []string      // base environment of plugins; default os.Environ()
	Timeout time.Duration // limit of one execution; default 1m, as upstream
}

// Plugins runs the node's credential provider plugins.
type Plugins struct {
	cfg       Config
	providers []*provider
	metrics   metrics
}

// New returns the plugins of cfg without running any.
func New(cfg Config) *Plugins {
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Minute)
	if cfg.Environ == nil {
		cfg.Environ = os.Environ()
	}
	p := &Plugins{cfg: cfg, metrics: newMetrics(cfg.Metrics, cfg.Providers.Hash)}
	for i := range cfg.Providers.Providers {
		p.providers = append(p.providers, &provider{
			CredentialProvider: cfg.Providers.Providers[i], plugins: p, cache: newCache(), inFlight: map[cacheKey]chan struct{}{},
		})
	}
	return p
}

// Credentials returns the credentials that the plugins provide for a pod's image. If a plugin
// fails, it returns an error together with the other plugins' credentials.
func (p *Plugins) Credentials(ctx context.Context, pod *v1.Pod, image string) ([]criconfig.Credential, error) {
	repository, err := criconfig.Repository(image)
	if err != nil {
		return nil, err
	}
	var all []entry
	var errs []error
	for _, provider := range p.providers {
		if !provider.matches(repository) {
			continue
		}
		found, err := provider.fetch(ctx, pod, repository)
		if err != nil {
			err = fmt.Errorf("image credential provider %s: %w", provider.Name, err)
			if ctx.Err() == nil {
				p.cfg.Log.Error("image credential provider failed", "image", image, "pod", pod.Namespace+"/"+pod.Name, "err", err)
			}
			errs = append(errs, err)
		}
		all = append(all, found...)
	}
	return choose(all, repository), errors.Join(errs...)
}

// An entry is one credential of a response, with its image pattern.
type entry struct {
	pattern string
	criconfig.Credential
}

// choose returns the credentials that match an image: more specific patterns first and, for equal
// patterns, in provider order.
func choose(all []entry, repository string) []criconfig.Credential {
	// Descending lexical order puts "example.com/app" before the less specific "example.com".
	slices.SortStableFunc(all, func(a, b entry) int { return strings.Compare(b.pattern, a.pattern) })
	var out []criconfig.Credential
	for _, e := range all {
		if Matches(e.pattern, repository) {
			out = append(out, e.Credential)
		}
	}
	return out
}

// A provider is one plugin.
type provider struct {
	kubeletconfig.CredentialProvider
	plugins *Plugins
	cache   *cache

	inFlight map[cacheKey]chan struct{} // guarded by cache.mu; each is closed when its request finishes
}

func (p *provider) matches(repository string) bool {
	return slices.ContainsFunc(p.MatchImages, func(pattern string) bool { return Matches(pattern, repository) })
}

// An identity is the service account information passed to a plugin.
type identity struct {
	account     *records.ImagePullServiceAccount // nil if there is none
	token       string
	annotations map[string]string
	key         string // see accountKey
}

// fetch returns the plugin's credentials for a pod's image, from the cache if possible.
func (p *provider) fetch(ctx context.Context, pod *v1.Pod, repository string) ([]entry, error) {
	id, err := p.identify(ctx, pod)
	if err != nil || id == nil {
		return nil, err
	}
	release, err := p.acquire(ctx, cacheKey{byImage, repository, id.key})
	if err != nil {
		return nil, err
	}
	defer release()
	auth, cached := p.cache.get(repository, id.key)
	if !cached {
		resp, err := p.run(ctx, repository, id)
		if err != nil {
			return nil, err
		}
		if err := p.check(resp, id); err != nil {
			return nil, err
		}
		p.store(resp, repository, id)
		auth = resp.Auth
	}

	entries := make([]entry, 0, len(auth))
	for pattern, a := range auth {
		entries = append(entries, entry{normalizePattern(pattern), criconfig.Credential{
			Auth: &runtimeapi.AuthConfig{Username: a.Username, Password: a.Password}, Account: id.account,
			Origin: "the credential provider " + p.Name,
		}})
	}
	return entries, nil
}

// normalizePattern strips the scheme and API version that users often include in a pattern, as
// upstream does.
func normalizePattern(pattern string) string {
	pattern = strings.TrimPrefix(strings.TrimPrefix(pattern, "https://"), "http://")
	host, path, _ := strings.Cut(pattern, "/")
	if host == "index.docker.io" {
		host = "docker.io" // as in normalized image names
	}
	for _, version := range []string{"v1/", "v2/"} {
		path = strings.TrimPrefix(path, version)
	}
	if path == "" {
		return host
	}
	return host + "/" + path
}

// identify returns the identity to pass to the plugin, or nil if the plugin must be skipped for
// this pod.
func (p *provider) identify(ctx context.Context, pod *v1.Pod) (*identity, error) {
	attributes := p.TokenAttributes
	name := pod.Spec.ServiceAccountName
	switch {
	case attributes == nil, name == "" && !*attributes.RequireServiceAccount:
		return &identity{}, nil // the plugin runs without a token
	case name == "":
		return nil, nil // the plugin requires a service account, and the pod has none
	}

	account, err := p.plugins.cfg.Accounts.GetServiceAccount(ctx, pod.Namespace, name)
	if err != nil {
		return nil, fmt.Errorf("service account %s/%s: %w", pod.Namespace, name, err)
	}
	id := &identity{
		account:     &records.ImagePullServiceAccount{UID: string(account.UID), Namespace: pod.Namespace, Name: name},
		annotations: map[string]string{},
	}
	for _, key := range attributes.RequiredServiceAccountAnnotationKeys {
		value, ok := account.Annotations[key]
		if !ok {
			// A service account opts in to the provider through these annotations.
			p.plugins.cfg.Log.Debug("service account lacks an annotation that the provider requires", "serviceAccount", pod.Namespace+"/"+name, "key", key)
			return nil, nil
		}
		id.annotations[key] = value
	}

	for _, key := range attributes.OptionalServiceAccountAnnotationKeys {
		if value, ok := account.Annotations[key]; ok {
			id.annotations[key] = value
		}
	}

	request := podvolumes.TokenRequest(pod, &v1.ServiceAccountTokenProjection{Audience: attributes.ServiceAccountTokenAudience})
	request.UID = account.UID
	token, err := p.plugins.cfg.Accounts.Token(ctx, pod.Namespace, name, request)
	if err != nil {
		return nil, fmt.Errorf("token of service account %s/%s: %w", pod.Namespace, name, err)
	}
	id.token = token.Status.Token
	id.key = accountKey(id, attributes.CacheType)
	return id, nil
}

// check validates a response.
func (p *provider) check(resp *credentialproviderapi.CredentialProviderResponse, id *identity) error {
	switch resp.CacheKeyType {
	case credentialproviderapi.ImagePluginCacheKeyType, credentialproviderapi.RegistryPluginCacheKeyType, credentialproviderapi.GlobalPluginCacheKeyType:
	default:
		return fmt.Errorf("response has cacheKeyType %q: want Image, Registry or Global", resp.CacheKeyType)
	}
	if id.token == "" || p.TokenAttributes.CacheType == kubeletconfig.TokenServiceAccountTokenCacheType {
		return nil
	}
	for _, a := range resp.Auth {
		if a.Password == id.token {
			// The cache would hand this pod's token to the account's other pods, even after it has expired.
			return errors.New("response uses the service account token as a password, which requires tokenAttributes.cacheType: Token")
		}
	}
	return nil
}

// store caches a response for its cacheDuration, or else for the provider's default.
func (p *provider) store(resp *credentialproviderapi.CredentialProviderResponse, repository string, id *identity) {
	duration := p.DefaultCacheDuration
	if resp.CacheDuration != nil {
		duration = resp.CacheDuration
	}
	p.cache.put(resp.CacheKeyType, repository, id.key, cacheEntry{resp.Auth, time.Now().Add(duration.Duration)})
}

// acquire waits until no other request for key is in flight.
func (p *provider) acquire(ctx context.Context, key cacheKey) (release func(), err error) {
	for {
		p.cache.mu.Lock()
		earlier := p.inFlight[key]
		if earlier == nil {
			done := make(chan struct{})
			p.inFlight[key] = done
			p.cache.mu.Unlock()
			return func() {
				p.cache.mu.Lock()
				defer p.cache.mu.Unlock()
				delete(p.inFlight, key)
				close(done)
			}, nil
		}
		p.cache.mu.Unlock()
		select {
		case <-earlier:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
