package registries

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
)

// Docker Hub's name in images, and its server.
const (
	hub       = "docker.io"
	hubServer = "registry-1.docker.io"
)

// serverOf returns the host that serves a registry.
func serverOf(registry string) string {
	if registry == hub || registry == "index.docker.io" {
		return hubServer
	}
	return registry
}

func sameHost(a, b string) bool { return serverOf(a) == serverOf(b) }

// Access is how the private containerd reaches registries: a Config together with the content of its
// RegistriesFile. The zero value has no mirrors.
type Access struct {
	cfg     Config
	mirrors []Mirror
	// logins are the credentials in the registries file, by server. Each is sent only to its own server.
	logins map[string]login
	// incomplete is set if containerd may use mirrors that are unknown here. If the registries file is
	// unusable, it continues with those of the last start.
	incomplete bool
}

// Access reads the registries file, if there is one. After an error the result is usable, and lacks the
// file's credentials.
func (c Config) Access() (Access, error) {
	var configured []Mirror
	for _, m := range c.Mirrors {
		configured = append(configured, m.withoutRepeats())
	}
	a := Access{cfg: c, mirrors: slices.Clone(configured)}
	if c.RegistriesFile == "" {
		return a, nil
	}
	file, err := readRegistriesFile(c.RegistriesFile)
	if err == nil {
		err = a.add(file)
	}
	if err != nil {
		return Access{cfg: c, mirrors: configured, incomplete: true}, fmt.Errorf("%s: %w", c.RegistriesFile, err)
	}
	return a, nil
}

// withoutRepeats retains the first of the endpoints that lead to the same API. containerd ignores all
// mirrors of a registry if its file lists an endpoint twice.
func (m Mirror) withoutRepeats() Mirror {
	unique := Mirror{Registry: m.Registry}
	seen := map[string]bool{}
	for _, e := range m.Endpoints {
		if api := e.api(); !seen[api] {
			seen[api] = true
			unique.Endpoints = append(unique.Endpoints, e)
		}
	}
	return unique
}

// api returns the URL below which an endpoint serves its repositories.
func (e Endpoint) api() string {
	api := strings.TrimRight(e.URL, "/")
	if !e.OverridePath && !strings.HasSuffix(api, "/v2") {
		api += "/v2"
	}
	return api
}

// mirrorOf returns the mirror that is configured under a name, or the zero value.
func (a Access) mirrorOf(registry string) Mirror {
	if i := slices.IndexFunc(a.mirrors, func(m Mirror) bool { return m.Registry == registry }); i >= 0 {
		return a.mirrors[i]
	}
	return Mirror{}
}

// configuredEndpoints returns the endpoints of the mirror that applies to a registry.
func (a Access) configuredEndpoints(registry string) []Endpoint {
	if own := a.mirrorOf(registry).Endpoints; own != nil {
		return own
	}
	return a.mirrorOf("*").Endpoints
}

// endpoints returns the servers that containerd tries for a registry, in order.
func (a Access) endpoints(registry string) []Endpoint {
	all := a.configuredEndpoints(registry)
	if len(all) > 0 {
		endsWithRegistry := sameHost(all[len(all)-1].host(), registry)
		if a.cfg.DisableFallback || endsWithRegistry {
			return all
		}
	}
	return append(slices.Clone(all), Endpoint{URL: "https://" + serverOf(registry)})
}

// ownLogins returns the logins that are configured for an endpoint's own host and cover a repository. They
// come from nodeLogins and from the registries file.
func (a Access) ownLogins(e Endpoint, repository string, nodeLogins []scopedLogin) []login {
	u, _ := url.Parse(e.URL) // validated
	fullPath := strings.TrimPrefix(path.Join(u.Path, repository), "/")
	imagePath := trimAPIVersion(fullPath) + "/"
	var own []login
	for _, l := range nodeLogins {
		if l.isFor(u.Host) && strings.HasPrefix(imagePath, l.path) {
			own = append(own, l.login)
		}
	}
	if l, ok := a.logins[serverOf(u.Host)]; ok {
		own = append(own, l)
	}
	return own
}

// attempts returns the credentials for each attempt to pull an image. given are the kubelet's credentials
// for the registry in the image's name, or nil. A nil element of the result is an anonymous attempt.
//
// A CRI request carries one set of credentials. If they name no server, containerd sends them to any
// endpoint that requests credentials. If they name a server, containerd tries the other endpoints
// anonymously.
func (a Access) attempts(registry, repository string, given *runtimeapi.AuthConfig) []*runtimeapi.AuthConfig {
	endpoints := a.endpoints(registry)
	nodeLogins := a.cfg.logins()
	var attempts []*runtimeapi.AuthConfig
	// unscoped remains set if every endpoint may receive the given credentials, and none has its own. One
	// attempt that names no server is then enough.
	unscoped := !a.incomplete
	for _, e := range endpoints {
		isRegistry := sameHost(e.host(), registry)
		own := a.ownLogins(e, repository, nodeLogins)
		if isRegistry {
			own = a.ownLogins(e, repository, nil) // the kubelet already provides the node's logins for the registry
		}
		hasOwn := len(own) > 0
		isForwarded := a.cfg.ForwardCredentials && !hasOwn
		getsGiven := isRegistry || isForwarded
		if hasOwn || !getsGiven {
			unscoped = false
		}

		if given != nil && getsGiven {
			auth := proto.CloneOf(given)
			auth.ServerAddress = e.URL
			attempts = append(attempts, auth)
		}
		for _, l := range own {
			if l.identityToken != "" && l.password == "" {
				l.username = "" // containerd would ignore the token
			}
			attempts = append(attempts, &runtimeapi.AuthConfig{ServerAddress: e.URL, Username: l.username, Password: l.password, IdentityToken: l.identityToken})
		}
	}

	switch {
	case unscoped:
		return []*runtimeapi.AuthConfig{given}
	case len(attempts) == 0:
		return []*runtimeapi.AuthConfig{nil}
	default:
		return attempts
	}
}

// forRegistry returns the access that applies to a registry. A file that the owner has written in hostsDir
// replaces the configured mirrors, and may name others.
func (a Access) forRegistry(hostsDir, registry string) Access {
	if !a.cfg.ForwardCredentials && hasForeignHosts(hostsDir, registry) {
		a.mirrors = nil
		a.incomplete = true
	}
	return a
}

// Interceptor returns the interceptor for the kubelet's connection to containerd. It pulls with each
// endpoint's own credentials, and adds to an error what containerd logged to logFile about the endpoints.
// hostsDir is the argument of WriteHosts.
func (a Access) Interceptor(hostsDir, logFile string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		pull, ok := req.(*runtimeapi.PullImageRequest)
		if !ok {
			return invoke(ctx, method, req, reply, conn, opts...)
		}
		name, err := reference.ParseDockerRef(pull.GetImage().GetImage())
		if err != nil {
			return invoke(ctx, method, req, reply, conn, opts...)
		}
		failures := endpointFailures{logFile: logFile, image: name}
		var denials strings.Builder
		registry := reference.Domain(name)
		attempts := a.forRegistry(hostsDir, registry).attempts(registry, reference.Path(name), pull.GetAuth())
		for _, auth := range attempts {
			attempt := proto.CloneOf(pull)
			attempt.Auth = auth
			failures.begin()
			err = invoke(ctx, method, attempt, reply, conn, opts...)
			if err == nil || ctx.Err() != nil {
				return err
			}
			host := Endpoint{URL: auth.GetServerAddress()}.host()
			failures.collect(host)
			denials.WriteString(pullerror.CredentialsNote(cmp.Or(failures.causes[host], err.Error()), a.originOf(auth, pull.GetAuth())))
		}
		s := status.Convert(withRemedy(failures.addTo(err), registry))
		if pull.GetAuth() != nil && !a.cfg.ForwardCredentials {
			denials.WriteString(failures.anonymousMirrorNote(attempts))
		}
		return status.Error(s.Code(), s.Message()+denials.String())
	}
}

// originOf says where the credentials of an attempt are configured. It returns "" if the attempt is anonymous, or has
// the credentials that the kubelet has given, which the kubelet names itself.
func (a Access) originOf(auth, given *runtimeapi.AuthConfig) string {
	if auth.GetPassword() == given.GetPassword() && auth.GetIdentityToken() == given.GetIdentityToken() {
		return ""
	}
	host := Endpoint{URL: auth.GetServerAddress()}.host()
	for _, l := range a.cfg.logins() {
		if l.isFor(host) && l.password == auth.GetPassword() && l.identityToken == auth.GetIdentityToken() {
			return l.origin
		}
	}
	return a.cfg.RegistriesFile
}
