package registries

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	kubemanifest "github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// registriesFile is k3s's registries.yaml.
type registriesFile struct {
	Mirrors map[string]mirrorEntry `yaml:"mirrors"` // by registry
	Configs map[string]configEntry `yaml:"configs"` // by the host of a registry or an endpoint
	// Auths is the older form of the credentials in Configs, which take precedence.
	Auths map[string]authEntry `yaml:"auths"`
}

func (f registriesFile) hasCredentials() bool {
	for _, config := range f.Configs {
		if config.Auth != (authEntry{}) {
			return true
		}
	}
	return len(f.Auths) > 0
}

type mirrorEntry struct {
	Endpoint []string          `yaml:"endpoint"`
	Rewrite  map[string]string `yaml:"rewrite"`
}

type configEntry struct {
	Auth authEntry `yaml:"auth"`
	TLS  tlsEntry  `yaml:"tls"`
}

type authEntry struct {
	Username      string `yaml:"username"`
	Password      string `yaml:"password"`
	Auth          string `yaml:"auth"`
	IdentityToken string `yaml:"identity_token"`
}

type tlsEntry struct {
	CAFile             string `yaml:"ca_file"`
	CertFile           string `yaml:"cert_file"`
	KeyFile            string `yaml:"key_file"`
	InsecureSkipVerify bool   `yaml:"insecure_skip_verify"`
}

func readRegistriesFile(path string) (registriesFile, error) {
	data, info, err := regularfile.ReadAll(path, maxPrivate)
	if err != nil {
		return registriesFile{}, err
	}
	file, err := parseRegistriesFile(data)
	if err != nil {
		return registriesFile{}, err
	}
	if file.hasCredentials() && info.Mode().Perm()&0o077 != 0 {
		return registriesFile{}, fmt.Errorf("it contains credentials and has mode %04o: %s", info.Mode().Perm(), shellword.Command("chmod 600", path))
	}
	return file, nil
}

// goTypes matches the parts of a YAML error that name Go's types, or quote what may be a password.
var goTypes = regexp.MustCompile(" in type \\S+| `[^`]*`| into \\S+")

// malformedKey matches an unknown key that may include its value, as in {password:hunter2}.
var malformedKey = regexp.MustCompile(`field \w*[^\w\n].* not found`)

func parseRegistriesFile(data []byte) (file registriesFile, err error) {
	text, err := textfile.DecodeConfig(data)
	if err != nil {
		return file, err
	}

	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	documents := 0
	for {
		var next *registriesFile
		err := decoder.Decode(&next)
		switch {
		case errors.Is(err, io.EOF):
			return file, nil
		case err != nil:
			if problems := kubemanifest.CheckSyntax("", text); len(problems) > 0 {
				return file, fmt.Errorf("line %d: %s; %s", problems[0].Line, problems[0].Message, problems[0].Hint)
			}
			return file, errors.New(goTypes.ReplaceAllString(malformedKey.ReplaceAllString(err.Error(), "field … not found"), ""))
		case next == nil: // an empty document
		case documents > 0:
			return file, errors.New("it contains several YAML documents: merge them")
		default:
			file = *next
			documents = 1
		}
	}
}

// add adds the mirrors and credentials of a registries file.
func (a *Access) add(file registriesFile) error {
	var errs []error
	a.logins = map[string]login{}
	tls := map[string]tlsEntry{}
	for _, key := range byPrecedence(file.Auths) {
		if err := a.addConfig(hostOfKey(key), configEntry{Auth: file.Auths[key]}, tls); err != nil {
			errs = append(errs, fmt.Errorf("auths[%q]: %w", hostOfKey(key), err))
		}
	}

	for _, key := range byPrecedence(file.Configs) {
		if err := a.addConfig(hostOfKey(key), file.Configs[key], tls); err != nil {
			errs = append(errs, fmt.Errorf("configs[%q]: %w", hostOfKey(key), err))
		}
	}

	mirrors := map[string]mirrorEntry{}
	for _, key := range byPrecedence(file.Mirrors) {
		registry := hostOfKey(key)
		// If several keys stand for one registry, the key that is exactly its name wins.
		if _, hasOwnKey := file.Mirrors[registry]; key == registry || !hasOwnKey {
			mirrors[registry] = file.Mirrors[key]
		}
		// Image names may have Docker Hub's server too, and containerd looks up their mirror under that name.
		if key == hubServer {
			mirrors[key] = file.Mirrors[key]
		}
	}

	for _, registry := range slices.Sorted(maps.Keys(mirrors)) {
		if err := a.addMirror(registry, mirrors[registry], tls); err != nil {
			errs = append(errs, fmt.Errorf("mirrors[%q]: %w", registry, err))
		}
	}

	for _, server := range slices.Sorted(maps.Keys(tls)) {
		if err := a.addRegistryTLS(server, tls[server]); err != nil {
			errs = append(errs, fmt.Errorf("configs[%q]: %w", server, err))
		}
	}
	return errors.Join(errs...)
}

// hostOfKey returns the registry that a key of the file stands for. A key may be a URL, and Docker Hub has
// several names. The result has no password, even if the key does.
func hostOfKey(key string) string {
	host := key
	if _, rest, isURL := strings.Cut(key, "://"); isURL {
		host = rest[strings.LastIndex(rest, "@")+1:]
		host, _, _ = strings.Cut(host, "/")
	}
	if serverOf(host) == hubServer {
		return hub
	}
	return host
}

// byPrecedence returns the keys of a section, with the URLs before the plain hosts, which override them.
func byPrecedence[Entry any](section map[string]Entry) []string {
	var urls, hosts []string
	for _, key := range slices.Sorted(maps.Keys(section)) {
		if strings.Contains(key, "://") {
			urls = append(urls, key)
		} else {
			hosts = append(hosts, key)
		}
	}
	return append(urls, hosts...)
}

// addConfig adds the credentials of a host to a, and its TLS settings to tls.
func (a *Access) addConfig(host string, config configEntry, tls map[string]tlsEntry) error {
	if host == "*" {
		return errors.New("a wildcard is not supported: name each host")
	}
	if err := checkRegistry(host); err != nil {
		return err
	}

	l, err := login{config.Auth.Username, config.Auth.Password, config.Auth.IdentityToken}.withAuth(config.Auth.Auth)
	if err != nil {
		return err
	}

	isHalfLogin := (l.username == "") != (l.password == "")
	if isHalfLogin && l.identityToken == "" {
		return errors.New("auth needs both username and password")
	}
	if l != (login{}) {
		a.logins[serverOf(host)] = l
	}
	if config.TLS != (tlsEntry{}) {
		tls[serverOf(host)] = config.TLS
	}
	return nil
}

func (a *Access) addMirror(registry string, entry mirrorEntry, tls map[string]tlsEntry) error {
	if err := checkRegistry(registry); err != nil && registry != "*" {
		return err
	}
	prefix, err := rewritePrefix(entry.Rewrite)
	switch {
	case err != nil:
		return err
	case len(entry.Endpoint) == 0:
		return nil // k3s uses such an entry to enable its embedded registry
	case a.mirrorOf(registry).Endpoints != nil:
		return errors.New("images.mirrors has this registry too: remove one of the two")
	}

	m := Mirror{Registry: registry}
	for i, address := range entry.Endpoint {
		e, err := parseEndpoint(address, registry, prefix)
		if err == nil {
			e, err = e.withTLS(tls[serverOf(e.host())])
		}
		if err != nil {
			return fmt.Errorf("endpoint[%d]: %w", i, err)
		}
		m.Endpoints = append(m.Endpoints, e)
	}
	a.mirrors = append(a.mirrors, m.withoutRepeats())
	return nil
}

// addRegistryTLS applies a server's TLS settings to the images that name it as their registry.
func (a *Access) addRegistryTLS(server string, tls tlsEntry) error {
	registry := server
	if server == hubServer {
		registry = hub
	}
	endpoints := slices.Clone(a.endpoints(registry))
	last := &endpoints[len(endpoints)-1]
	if last.host() != server {
		return nil // the fallback is disabled
	}
	var err error
	*last, err = last.withTLS(tls)
	a.mirrors = slices.DeleteFunc(a.mirrors, func(m Mirror) bool { return m.Registry == registry })
	a.mirrors = append(a.mirrors, Mirror{Registry: registry, Endpoints: endpoints})
	return err
}

// parseEndpoint interprets an address as k3s does. prefix precedes the repository, except at the
// registry itself.
func parseEndpoint(address, registry, prefix string) (Endpoint, error) {
	lacksScheme := !strings.Contains(address, "://")
	if lacksScheme {
		address = "https://" + address
	}

	u, err := url.Parse(address)
	if err != nil {
		return Endpoint{}, errors.New("not a valid URL") // err could reveal a password
	}

	local := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	hasOtherPort := u.Port() != "" && u.Port() != "443"
	if lacksScheme && local && hasOtherPort {
		u.Scheme = "http"
	}

	u.Path = strings.TrimRight(u.Path, "/")
	if sameHost(u.Host, registry) {
		u.Host = serverOf(registry)
		prefix = ""
	}

	if prefix != "" {
		u.Path = cmp.Or(u.Path, "/v2") + "/" + prefix
	}
	return Endpoint{URL: u.String(), OverridePath: u.Path != "" && !strings.HasSuffix(u.Path, "/v2")}, nil
}

// withTLS returns a valid endpoint with the given settings, or an error.
func (e Endpoint) withTLS(tls tlsEntry) (Endpoint, error) {
	if strings.HasPrefix(e.URL, "https:") {
		e.CAFile = tls.CAFile
		e.ClientCertFile = tls.CertFile
		e.ClientKeyFile = tls.KeyFile
		e.InsecureSkipVerify = tls.InsecureSkipVerify
	}

	if e.ClientKeyFile != "" && !credentialfile.IsPath("", e.ClientKeyFile) {
		return e, errors.New("tls.key_file: names no file; write the absolute path of the key's file")
	}

	var errs []error
	for _, path := range []string{e.CAFile, e.ClientCertFile, e.ClientKeyFile} {
		if path != "" && !filepath.IsAbs(path) {
			errs = append(errs, fmt.Errorf("tls: %q is not an absolute path", path))
		}
	}

	// The errors name the fields of the node's configuration, which the registries file spells differently.
	keys := strings.NewReplacer("caFile", "tls.ca_file", "clientCertFile", "tls.cert_file", "clientKeyFile", "tls.key_file", "images.credentials", "configs")
	problems := e.fileProblems()
	maps.Copy(problems, e.problems())
	for _, field := range slices.Sorted(maps.Keys(problems)) {
		errs = append(errs, errors.New(keys.Replace(field+": "+problems[field].Error())))
	}
	return e, errors.Join(errs...)
}

var (
	// wholeName matches a rewrite pattern that captures the whole repository, such as ^(.*)$.
	wholeName = regexp.MustCompile(`^\^?\(\.[*+]\)\$?$`)
	// prefixed matches a replacement of the form PREFIX/$1, and captures the prefix.
	prefixed = regexp.MustCompile(`^([\w./-]+)/\$(1|\{1\})$`)
)

// rewritePrefix returns the prefix that rewrite rules put before every repository. containerd cannot
// express other rules.
func rewritePrefix(rules map[string]string) (prefix string, err error) {
	for pattern, replacement := range rules {
		match := prefixed.FindStringSubmatch(replacement)
		if len(rules) > 1 || !wholeName.MatchString(pattern) || match == nil {
			return "", errors.New(`rewrite: only one rule of the form "^(.*)": "PREFIX/$1" is supported`)
		}
		prefix = match[1]
	}
	return prefix, nil
}
