// Package registries configures a node's access to image registries: mirrors, credentials and
// proxies. A [Config] is the images section of the node's configuration.
//
// Mirrors are written to files that containerd reads at each pull. Credentials are read from their
// files at each pull and never written; [Access] sends each only to the server that it is for.
// Proxies are part of containerd's environment. All functions
// are safe for concurrent use, except WriteHosts on the same directory.
package registries

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// Config configures registry access. The zero value uses no mirrors or credentials, and the proxy
// in the environment.
type Config struct {
	// Mirrors are tried before their registries.
	Mirrors []Mirror `json:"mirrors,omitempty"`
	// DisableFallback prevents a pull from trying a registry after its mirrors, unless it is listed as
	// its own endpoint.
	DisableFallback bool `json:"disableFallback,omitempty"`
	// ForwardCredentials is whether a mirror without credentials of its own receives those for the
	// registry, including pods' pull secrets. Default: false.
	ForwardCredentials bool `json:"forwardCredentials,omitempty"`
	// RegistriesFile is an optional file of further mirrors and credentials, in the format of k3s's
	// registries.yaml. It is read at startup.
	RegistriesFile string `json:"registriesFile,omitempty"`
	// Credentials apply to every pod, after its own pull secrets. Each is for a registry or a mirror.
	Credentials []Credential `json:"credentials,omitempty"`
	// DockerConfigFile is an optional file of further credentials, as `docker login` writes it. It
	// must have mode 0600. Credential helpers are rejected.
	DockerConfigFile string `json:"dockerConfigFile,omitempty"`
	// Proxy is the proxy that containerd uses.
	Proxy Proxy `json:"proxy,omitzero"`
	// MaxConcurrentDownloads limits how many layers all pulls together download at the same time, and so their
	// connections. Default: 0, which is no limit. With a limit, a large image delays all other pulls.
	MaxConcurrentDownloads int `json:"maxConcurrentDownloads,omitempty"`
}

// A Mirror lists alternative endpoints for a registry.
type Mirror struct {
	// Registry is the host[:port] as it appears in image names (docker.io for names without one),
	// or "*" for every registry without its own mirror. Required.
	Registry string `json:"registry"`
	// Endpoints are tried in order, before the registry itself. At least one is required. If the
	// last is the registry itself, it configures access to the registry.
	Endpoints []Endpoint `json:"endpoints"`
}

// An Endpoint is one server of a Mirror.
type Endpoint struct {
	// URL is https://host[:port], or http:// for a server without TLS. Required.
	URL string `json:"url"`
	// OverridePath uses the URL's path verbatim, for registries whose API is not at /v2. Default:
	// false.
	OverridePath bool `json:"overridePath,omitempty"`
	// Capabilities are the allowed operations: "resolve" (tag to digest) and "pull". Default: both.
	Capabilities []string `json:"capabilities,omitempty"`
	// CAFile contains PEM CA certificates to trust in addition to the system's. Default: none.
	CAFile string `json:"caFile,omitempty"`
	// ClientCertFile and ClientKeyFile are the PEM files of a client certificate. Set both or
	// neither.
	ClientCertFile string `json:"clientCertFile,omitempty"`
	ClientKeyFile  string `json:"clientKeyFile,omitempty"`
	// InsecureSkipVerify accepts any server certificate, which lets a network attacker substitute
	// images. Default: false.
	InsecureSkipVerify bool `json:"insecureSkipVerify,omitempty"`
}

// A Credential is a user name and password for a registry.
type Credential struct {
	// Registry is a host with an optional path prefix, such as registry.example/team. Each label of
	// the host may contain wildcards. Required.
	Registry string `json:"registry"`
	// Username is required.
	Username string `json:"username"`
	// PasswordFile contains the password or token; trailing newlines are ignored. It is required and
	// must have mode 0600.
	PasswordFile string `json:"passwordFile"`
}

// A Proxy contains proxy settings. An empty field defaults to the node's environment.
type Proxy struct {
	// HTTPProxy and HTTPSProxy are the proxies for http:// and https:// servers, as http://,
	// https:// or socks5:// URLs.
	HTTPProxy  string `json:"httpProxy,omitempty"`
	HTTPSProxy string `json:"httpsProxy,omitempty"`
	// NoProxy is a comma-separated list of hosts, .domains, addresses and subnets that bypass the
	// proxy.
	NoProxy string `json:"noProxy,omitempty"`
}

// Absolute returns c with every path absolute.
func (c Config) Absolute() (Config, error) {
	var errs []error
	abs := func(path string) string {
		if path == "" {
			return ""
		}
		full, err := filepath.Abs(path)
		errs = append(errs, err)
		return full
	}
	c.DockerConfigFile = abs(c.DockerConfigFile)
	c.RegistriesFile = abs(c.RegistriesFile)
	c.Credentials = append([]Credential(nil), c.Credentials...) // nil if empty, to match a decoded Config
	for i := range c.Credentials {
		c.Credentials[i].PasswordFile = abs(c.Credentials[i].PasswordFile)
	}

	c.Mirrors = append([]Mirror(nil), c.Mirrors...)
	for i := range c.Mirrors {
		m := &c.Mirrors[i]
		m.Endpoints = append([]Endpoint(nil), m.Endpoints...)
		for j := range m.Endpoints {
			e := &m.Endpoints[j]
			e.CAFile = abs(e.CAFile)
			e.ClientCertFile = abs(e.ClientCertFile)
			e.ClientKeyFile = abs(e.ClientKeyFile)
		}
	}
	return c, errors.Join(errs...)
}

// Check validates c, but not the files that it names, and returns all errors. Each is prefixed with
// its field path, starting with field, such as "images". An invalid address is not quoted, because it may contain a password.
func (c Config) Check(field string) error {
	var errs []error
	seen := map[string]bool{}
	for i, m := range c.Mirrors {
		at := fmt.Sprintf("%s.mirrors[%d]", field, i)
		if seen[m.Registry] && !strings.Contains(m.Registry, "@") {
			errs = append(errs, fielderror.Errorf(at+".registry", "%q is duplicated", m.Registry))
		}
		seen[m.Registry] = true
		errs = append(errs, m.check(at))
	}

	for i, cred := range c.Credentials {
		errs = append(errs, cred.check(fmt.Sprintf("%s.credentials[%d]", field, i)))
	}
	for name, value := range map[string]string{"httpProxy": c.Proxy.HTTPProxy, "httpsProxy": c.Proxy.HTTPSProxy} {
		if err := checkProxy(value); err != nil {
			errs = append(errs, fielderror.Errorf(field+".proxy."+name, "%w", err))
		}
	}
	if n := c.MaxConcurrentDownloads; n < 0 {
		errs = append(errs, fielderror.Errorf(field+".maxConcurrentDownloads", "%d is negative: write a number of connections, or 0 for no limit", n))
	}
	return errors.Join(errs...)
}

// CheckFiles is like Check for the files that c names. c must be valid.
func (c Config) CheckFiles(field string) error {
	var errs []error
	for i, m := range c.Mirrors {
		for j, e := range m.Endpoints {
			for name, err := range e.fileProblems() {
				errs = append(errs, fielderror.Errorf(fmt.Sprintf("%s.mirrors[%d].endpoints[%d].%s", field, i, j, name), "%w", err))
			}
		}
	}

	for i, cred := range c.Credentials {
		if _, err := cred.password(); err != nil {
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("%s.credentials[%d].passwordFile", field, i), "%w", err))
		}
	}

	if c.DockerConfigFile != "" {
		if _, _, err := readDockerConfig(c.DockerConfigFile); err != nil {
			errs = append(errs, fielderror.Errorf(field+".dockerConfigFile", "%w", err))
		}
	}

	if _, err := c.Access(); err != nil {
		errs = append(errs, fielderror.Errorf(field+".registriesFile", "%w", err))
	}
	return errors.Join(errs...)
}

func (m Mirror) check(at string) error {
	var errs []error
	if err := checkRegistry(m.Registry); err != nil && m.Registry != "*" {
		errs = append(errs, fielderror.Errorf(at+".registry", "%w", err))
	}
	if len(m.Endpoints) == 0 {
		errs = append(errs, fielderror.Errorf(at+".endpoints", "at least one is required"))
	}
	for i, e := range m.Endpoints {
		for name, err := range e.problems() {
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("%s.endpoints[%d].%s", at, i, name), "%w", err))
		}
	}
	return errors.Join(errs...)
}

// checkRegistry checks that name is a host[:port].
func checkRegistry(name string) error {
	u, err := url.Parse("https://" + name)
	switch {
	case name == "":
		return errors.New("must not be empty")
	case strings.Contains(name, "://") || err != nil || u.Host != name:
		return errors.New("not a host[:port] such as registry.example:5000")
	case name == "index.docker.io":
		return fmt.Errorf("%q never appears in image names: write docker.io", name)
	}
	return nil
}

// problems returns the validation errors by field.
func (e Endpoint) problems() map[string]error {
	errs := map[string]error{}
	u, err := url.Parse(e.URL)
	switch {
	case err != nil || !slices.Contains([]string{"https", "http"}, u.Scheme) || u.Host == "":
		errs["url"] = errors.New("want https://host[:port], or http:// for one without TLS")
	case u.User != nil:
		errs["url"] = errors.New("must not contain a user name: credentials go under images.credentials")
	case u.RawQuery != "" || u.Fragment != "":
		errs["url"] = errors.New("must not contain a query or fragment")
	}

	if e.OverridePath && err == nil && strings.Trim(u.Path, "/") == "" {
		errs["overridePath"] = errors.New("the URL has no path")
	}
	for _, c := range e.Capabilities {
		if c != "pull" && c != "resolve" {
			errs["capabilities"] = fmt.Errorf("%q: want pull, resolve or both", c)
		}
	}

	if err == nil && u.Scheme == "http" {
		for name, isSet := range map[string]bool{
			"caFile": e.CAFile != "", "clientCertFile": e.ClientCertFile != "", "clientKeyFile": e.ClientKeyFile != "", "insecureSkipVerify": e.InsecureSkipVerify,
		} {
			if isSet {
				errs[name] = fmt.Errorf("has no meaning for %s, which has no TLS", e.URL)
			}
		}
		return errs
	}

	if e.ClientCertFile != "" && e.ClientKeyFile == "" {
		errs["clientKeyFile"] = errors.New("required with clientCertFile")
	}
	if e.ClientKeyFile != "" && e.ClientCertFile == "" {
		errs["clientCertFile"] = errors.New("required with clientKeyFile")
	}
	return errs
}

// fileProblems returns the errors of the endpoint's files by field.
func (e Endpoint) fileProblems() map[string]error {
	errs := map[string]error{}
	if e.CAFile != "" {
		pem, err := os.ReadFile(e.CAFile)
		if err == nil && !x509.NewCertPool().AppendCertsFromPEM(pem) {
			_, err = credentialfile.Read(e.CAFile, credentialfile.Certificates)
			err = cmp.Or(err, credentialfile.CheckPlainPEM(e.CAFile), fmt.Errorf("%s contains no certificate that containerd can read", e.CAFile))
		}
		if err != nil {
			errs["caFile"] = err
		}
	}
	if e.ClientCertFile != "" && e.ClientKeyFile != "" {
		if _, err := tls.LoadX509KeyPair(e.ClientCertFile, e.ClientKeyFile); err != nil {
			errs["clientCertFile"] = cmp.Or(credentialfile.CheckPlainPEM(e.ClientCertFile), credentialfile.CheckPlainPEM(e.ClientKeyFile), err)
		}
	}
	return errs
}

func checkProxy(value string) error {
	if value == "" {
		return nil
	}
	u, err := url.Parse(value)
	if err != nil {
		return errors.New("not a valid URL") // err would reveal the password
	}
	if !slices.Contains([]string{"http", "https", "socks5", "socks5h"}, u.Scheme) || u.Host == "" {
		return errors.New("want http://host:port, or https:// or socks5:// likewise")
	}
	return nil
}

// IsZero reports whether no field is set.
func (p Proxy) IsZero() bool { return p == Proxy{} }

// Environ returns env with the proxy settings applied.
func (p Proxy) Environ(env []string) []string {
	set := map[string]string{"HTTP_PROXY": p.HTTPProxy, "HTTPS_PROXY": p.HTTPSProxy, "NO_PROXY": p.NoProxy}
	out := slices.DeleteFunc(slices.Clone(env), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return set[strings.ToUpper(name)] != "" // both upper and lower case are honoured
	})
	for _, name := range proxyVariables {
		if set[name] != "" {
			out = append(out, name+"="+set[name])
		}
	}
	return out
}

var proxyVariables = []string{"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"}

// ProxyOf returns the proxy variables in env, sorted. A process must be restarted when they change.
func ProxyOf(env []string) []string {
	var out []string
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		if slices.Contains(proxyVariables, strings.ToUpper(name)) && value != "" {
			out = append(out, entry)
		}
	}
	slices.Sort(out)
	return out
}
