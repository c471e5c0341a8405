package criconfig

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

// A Credential authenticates one attempt to pull an image.
type Credential struct {
	Auth *runtimeapi.AuthConfig
	// Origin says where an owner can renew the credential, such as "Secret shop/login".
	Origin string
	// Secret or Account identifies the credential's origin. Both are nil for a credential that is available
	// to every pod on the node. A pod that has the same origin may use the images pulled with the credential.
	Secret  *kubeletconfig.ImagePullSecret
	Account *kubeletconfig.ImagePullServiceAccount
}

// hubHosts are the names of Docker Hub, in image names and in registry configurations.
var hubHosts = []string{"docker.io", "index.docker.io", "registry-1.docker.io"}

// A registryAuth is one entry of a registry configuration.
type registryAuth struct {
	Username      string `json:"username"`
	Password      string `json:"password"`
	Auth          string `json:"auth"` // base64 of user:password
	Email         string `json:"email"`
	IdentityToken string `json:"identitytoken"`
	RegistryToken string `json:"registrytoken"`
}

// Credentials returns the credentials in secrets that match an image, most specific registry path
// first. Secrets of other types are skipped. A malformed secret yields an error along with the
// credentials from the remaining ones.
func Credentials(secrets []*v1.Secret, image string) ([]Credential, error) {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil, fmt.Errorf("couldn't parse image name %q: %w", image, err)
	}
	host := reference.Domain(named)
	repo := reference.Path(named)
	type found struct {
		key string
		Credential
	}
	var all []found
	var lastErr error
	for _, s := range secrets {
		auths, err := registryAuths(s)
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok { // its message quotes a character
			err = fmt.Errorf("not valid JSON at byte %d; check quotes and commas, and remove any comment", syntax.Offset)
		}
		if err != nil {
			lastErr = fmt.Errorf("secret %s/%s: %w", s.Namespace, s.Name, err)
			continue
		}
		for key, a := range auths {
			if !matches(key, host, repo) {
				continue
			}
			auth, err := a.config()
			if err != nil {
				lastErr = fmt.Errorf("secret %s/%s: registry %q: %w", s.Namespace, s.Name, key, err)
				continue
			}
			all = append(all, found{keyScope(key), Credential{Auth: auth, Origin: origin(s), Secret: &kubeletconfig.ImagePullSecret{
				UID: string(s.UID), Namespace: s.Namespace, Name: s.Name, CredentialHash: a.hash(auth),
			}}})
		}
	}

	slices.SortStableFunc(all, func(a, b found) int {
		return cmp.Or(cmp.Compare(len(b.key), len(a.key)), strings.Compare(a.key, b.key))
	})
	out := make([]Credential, 0, len(all))
	for _, f := range all {
		out = append(out, f.Credential)
	}
	return out, lastErr
}

// origin describes a pull secret. Those of the node have no namespace, and the name of their file or setting.
func origin(s *v1.Secret) string {
	if s.Namespace == "" {
		return s.Name
	}
	return "Secret " + s.Namespace + "/" + s.Name
}

// Repository returns an image's name with its registry and without its tag or digest, such as
// docker.io/library/busybox.
func Repository(image string) (string, error) {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return "", fmt.Errorf("couldn't parse image name %q: %w", image, err)
	}
	return named.Name(), nil
}

// registryAuths decodes a secret of either registry type.
func registryAuths(s *v1.Secret) (map[string]registryAuth, error) {
	switch s.Type {
	case v1.SecretTypeDockerConfigJson:
		var config struct {
			Auths map[string]registryAuth `json:"auths"`
		}
		err := json.Unmarshal(s.Data[v1.DockerConfigJsonKey], &config)
		return config.Auths, err
	case v1.SecretTypeDockercfg:
		var auths map[string]registryAuth
		err := json.Unmarshal(s.Data[v1.DockerConfigKey], &auths)
		return auths, err
	default:
		return nil, nil
	}
}

func (a registryAuth) config() (*runtimeapi.AuthConfig, error) {
	out := &runtimeapi.AuthConfig{Username: a.Username, Password: a.Password, IdentityToken: a.IdentityToken, RegistryToken: a.RegistryToken}
	if a.Auth == "" {
		return out, nil
	}
	raw, err := base64.StdEncoding.DecodeString(a.Auth)
	if err != nil {
		raw, err = base64.RawStdEncoding.DecodeString(a.Auth) // some tools omit the padding
	}
	if err != nil {
		return nil, fmt.Errorf("auth is not base64")
	}
	user, password, ok := strings.Cut(string(raw), ":")
	if !ok {
		return nil, fmt.Errorf("auth has no colon")
	}
	out.Username = user
	out.Password = password
	return out, nil
}

// hash identifies a credential without storing it. It matches upstream's hash, so that image pull
// records are compatible.
func (a registryAuth) hash(auth *runtimeapi.AuthConfig) string {
	data, err := json.Marshal(struct {
		Username      string `json:"username,omitempty"`
		Password      string `json:"password,omitempty"`
		Email         string `json:"email,omitempty"`
		IdentityToken string `json:"identitytoken,omitempty"`
		RegistryToken string `json:"registrytoken,omitempty"`
	}{auth.GetUsername(), auth.GetPassword(), a.Email, auth.GetIdentityToken(), auth.GetRegistryToken()})
	if err != nil {
		return "" // unreachable with string fields; an empty hash matches nothing
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// trimURLParts removes the URL parts from a registry key: the scheme, and the API version used by old
// registries.
func trimURLParts(key string) string {
	key = strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://")
	key = strings.TrimSuffix(key, "/")
	if host, rest, _ := strings.Cut(key, "/"); rest == "v1" || rest == "v2" {
		return host
	}
	return key
}

// matches reports whether a registry key applies to an image. A key names one entry of a registry
// configuration, such as https://registry.example.com/team. The host is matched label by label
// with globs. As upstream, the path is a plain prefix, and may follow an API version.
func matches(key, host, repo string) bool {
	keyHost, keyPath, _ := strings.Cut(trimURLParts(key), "/")
	bothAreHub := slices.Contains(hubHosts, keyHost) && slices.Contains(hubHosts, host)
	if keyPath != "" && strings.HasSuffix(key, "/") {
		keyPath += "/" // team/ does not cover teammate
	}
	repo += "/"
	pathMatches := strings.HasPrefix(repo, keyPath) || strings.HasPrefix(repo, trimAPIVersion(keyPath))
	return (bothAreHub || globHost(keyHost, host)) && pathMatches
}

// keyScope returns a key without its URL parts, so that a longer result is more specific.
func keyScope(key string) string {
	host, keyPath, _ := strings.Cut(trimURLParts(key), "/")
	return path.Join(host, trimAPIVersion(keyPath))
}

// trimAPIVersion removes the API version from a path such as v2/team.
func trimAPIVersion(keyPath string) string {
	if version, rest, ok := strings.Cut(keyPath, "/"); ok && (version == "v1" || version == "v2") {
		return rest
	}
	return keyPath
}

func globHost(pattern, host string) bool {
	want := strings.Split(pattern, ".")
	got := strings.Split(host, ".")
	if len(want) != len(got) {
		return false
	}
	for i := range want {
		if ok, err := path.Match(want[i], got[i]); err != nil || !ok {
			return false
		}
	}
	return true
}
