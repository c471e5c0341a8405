package registries

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	kubemanifest "github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// check returns all validation errors of c, each prefixed with the field path at.
func (c Credential) check(at string) error {
	var errs []error
	host, _, _ := strings.Cut(c.Registry, "/")
	switch {
	case host == "":
		errs = append(errs, fielderror.Errorf(at+".registry", "must not be empty"))
	case strings.Contains(c.Registry, "://"):
		errs = append(errs, fielderror.Errorf(at+".registry", "write it without a scheme or user name, such as registry.example or registry.example/team"))
	}
	if c.Username == "" {
		errs = append(errs, fielderror.Errorf(at+".username", "must not be empty"))
	}
	if c.PasswordFile == "" {
		errs = append(errs, fielderror.Errorf(at+".passwordFile", "required"))
	}
	return errors.Join(errs...)
}

func (c Credential) password() (string, error) {
	data, err := readPrivate(c.PasswordFile)
	if err != nil {
		return "", err
	}
	password, err := credentialfile.Password(data)
	if err != nil {
		return "", fmt.Errorf("%s %w", c.PasswordFile, err)
	}
	return password, nil
}

// maxPrivate limits a credentials file, in bytes.
const maxPrivate = 1 << 20

// readPrivate reads a file, and fails if its group or others have access.
func readPrivate(path string) ([]byte, error) {
	data, info, err := regularfile.ReadAll(path, maxPrivate)
	if err != nil {
		return nil, err
	}
	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s has mode %04o, and others may read it: %s", path, info.Mode().Perm(), shellword.Command("chmod 600", path))
	}
	return data, nil
}

// A login is the credentials for one server.
type login struct{ username, password, identityToken string }

// withAuth returns l with the user name and password of auth, which is base64 of user:password.
func (l login) withAuth(auth string) (login, error) {
	if auth == "" {
		return l, nil
	}
	errInvalid := errors.New("auth is not base64 of user:password")
	raw, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(auth, "=")) // some tools omit the padding
	if err != nil {
		return login{}, errInvalid
	}
	username, password, ok := strings.Cut(string(raw), ":")
	if !ok {
		return login{}, errInvalid
	}
	l.username = username
	l.password = password
	return l, nil
}

// readDockerConfig reads and validates a file written by `docker login`, so that unusable
// credentials fail early and not during a pull. It also returns the logins by their keys.
func readDockerConfig(path string) ([]byte, map[string]login, error) {
	data, err := readPrivate(path)
	if err != nil {
		return nil, nil, err
	}
	data = textfile.DecodeVerbatim(data)
	logins, err := parseDockerConfig(path, data)
	return data, logins, err
}

func parseDockerConfig(path string, data []byte) (map[string]login, error) {
	var config struct {
		Auths map[string]struct {
			Auth          string `json:"auth"`
			Username      string `json:"username"`
			Password      string `json:"password"`
			IdentityToken string `json:"identitytoken"`
			RegistryToken string `json:"registrytoken"`
		} `json:"auths"`
		CredsStore  string            `json:"credsStore"`
		CredHelpers map[string]string `json:"credHelpers"`
	}
	if err := json.Unmarshal(data, &config); err != nil {
		if problems := kubemanifest.CheckSyntax("config.json", data); len(problems) > 0 {
			problems[0].File = path
			return nil, errors.New(problems[0].String())
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	switch {
	case config.CredsStore != "":
		return nil, fmt.Errorf("%s stores its credentials in %q (credsStore), which is not supported: log in with a configuration without it", path, config.CredsStore)
	case len(config.CredHelpers) > 0:
		return nil, fmt.Errorf("%s sets credHelpers, which are not supported: log in with a configuration without them", path)
	case len(config.Auths) == 0:
		return nil, fmt.Errorf("%s contains no credentials (auths)", path)
	}

	logins := map[string]login{}
	for registry, a := range config.Auths {
		hasUser := a.Auth != "" || a.Username != ""
		hasToken := a.IdentityToken != "" || a.RegistryToken != ""
		if !hasUser && !hasToken {
			return nil, fmt.Errorf("%s: auths[%q] is empty", path, registry)
		}
		l, err := login{a.Username, a.Password, a.IdentityToken}.withAuth(a.Auth)
		if err != nil {
			return nil, fmt.Errorf("%s: auths[%q].%w", path, registry, err)
		}
		logins[registry] = l
	}
	return logins, nil
}

const dockerConfigSetting = "images.dockerConfigFile"

func passwordSetting(index int) string {
	return fmt.Sprintf("images.credentials[%d].passwordFile", index)
}

// A scopedLogin is a login for the images below a path on some hosts.
type scopedLogin struct {
	login
	hosts string // a host, or a pattern with wildcards
	path  string // a prefix of repositories; may be empty
	// origin is the setting that has the login.
	origin string
}

// logins reads the node's credentials, and returns those with the longest path first. It skips unreadable
// files, which Secrets reports.
func (c Config) logins() []scopedLogin {
	var all []scopedLogin
	add := func(key string, l login, origin string) {
		key = strings.TrimPrefix(key, "https://")
		key = strings.TrimPrefix(key, "http://")
		hosts, path, _ := strings.Cut(key, "/")
		all = append(all, scopedLogin{l, hosts, trimAPIVersion(path), origin})
	}
	for i, cred := range c.Credentials {
		if password, err := cred.password(); err == nil {
			add(cred.Registry, login{username: cred.Username, password: password}, passwordSetting(i))
		}
	}

	if c.DockerConfigFile != "" {
		_, logins, _ := readDockerConfig(c.DockerConfigFile)
		for _, key := range slices.Sorted(maps.Keys(logins)) {
			add(key, logins[key], dockerConfigSetting)
		}
	}
	slices.SortStableFunc(all, func(a, b scopedLogin) int { return len(b.path) - len(a.path) })
	return all
}

// trimAPIVersion removes the API version from a path such as v2/team.
func trimAPIVersion(path string) string {
	if version, rest, _ := strings.Cut(path, "/"); version == "v1" || version == "v2" {
		return rest
	}
	return path
}

// isFor reports whether a login is for a host. A wildcard matches within one label.
func (l scopedLogin) isFor(host string) bool {
	// The dots become slashes, which a wildcard does not match.
	pattern := strings.ReplaceAll(l.hosts, ".", "/")
	name := strings.ReplaceAll(host, ".", "/")
	matches, _ := filepath.Match(pattern, name) // an invalid pattern matches nothing
	return matches || sameHost(l.hosts, host)
}

// Secrets reads the credential files and returns them as pull secrets. On error it still returns
// the secrets that it could read.
func (c Config) Secrets() ([]*v1.Secret, error) {
	var secrets []*v1.Secret
	var errs []error
	add := func(name string, data []byte, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
			return
		}
		secrets = append(secrets, &v1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: name}, Type: v1.SecretTypeDockerConfigJson, Data: map[string][]byte{v1.DockerConfigJsonKey: data},
		})
	}
	for i, cred := range c.Credentials {
		password, err := cred.password()
		var data []byte
		if err == nil {
			data, err = json.Marshal(map[string]any{"auths": map[string]any{
				cred.Registry: map[string]string{"username": cred.Username, "password": password},
			}})
		}
		add(passwordSetting(i), data, err)
	}

	if c.DockerConfigFile != "" {
		data, _, err := readDockerConfig(c.DockerConfigFile)
		add(dockerConfigSetting, data, err)
	}
	return secrets, errors.Join(errs...)
}
