// Package gitconfig defines and validates the settings of a manifest repository.
package gitconfig

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// Settings are the section manifestRepository of a node's configuration. Its files are read for each
// fetch, so they can be replaced without a restart.
type Settings struct {
	// URL is https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH. http:// is allowed on loopback.
	// If it is empty, no other field may be set.
	URL string `json:"url,omitempty"`
	// Ref is a branch, a tag or the full name of a commit. Default: the repository's default branch.
	Ref string `json:"ref,omitempty"`
	// Paths are the directories and files to read, in which {node} stands for the node's name. A commit
	// that lacks one is rejected. Default: the whole repository.
	Paths []string `json:"paths,omitempty"`
	// Interval is the time between two polls, with 10% jitter. Default 5m; at least 1s.
	Interval *metav1.Duration `json:"interval,omitempty"`

	// TokenFile holds the token or password for HTTP. The user is that of the URL, or else "git".
	TokenFile string `json:"tokenFile,omitempty"`
	// CAFile holds the PEM certificates that verify the server. Default: the host's trust store.
	CAFile string `json:"caFile,omitempty"`
	// SSHKeyFile holds a private key without a passphrase, and KnownHostsFile the server's keys. SSH
	// needs both.
	SSHKeyFile     string `json:"sshKeyFile,omitempty"`
	KnownHostsFile string `json:"knownHostsFile,omitempty"`
	// Proxy is an http:// or socks5:// URL. Default: HTTPS_PROXY for HTTPS, and none for SSH.
	Proxy string `json:"proxy,omitempty"`

	// AllowedSignersFile lists SSH public keys. If it is set, a commit that none of them has signed is
	// rejected.
	AllowedSignersFile string `json:"allowedSignersFile,omitempty"`

	// Timeout bounds one fetch. At least 1s. Default 30m, or 2m in which the server sends nothing.
	Timeout *metav1.Duration `json:"timeout,omitempty"`
	// MaxBytes limits the files that Paths need, and each download. Default 32Mi; at most 1Gi.
	MaxBytes *resource.Quantity `json:"maxBytes,omitempty"`
}

const (
	defaultInterval = 5 * time.Minute
	defaultTimeout  = 30 * time.Minute
	defaultMaxBytes = 32 << 20
	largestMaxBytes = 1 << 30

	nodePlaceholder = "{node}"
)

// IsSet reports whether there is a repository.
func (s Settings) IsSet() bool { return s.URL != "" }

// RefOrDefault returns the ref to fetch.
func (s Settings) RefOrDefault() string { return cmp.Or(s.Ref, "HEAD") }

// IntervalOrDefault returns the time between two polls.
func (s Settings) IntervalOrDefault() time.Duration {
	if s.Interval == nil {
		return defaultInterval
	}
	return s.Interval.Duration
}

// TimeoutOrDefault returns the timeout of a fetch.
func (s Settings) TimeoutOrDefault() time.Duration {
	if s.Timeout == nil {
		return defaultTimeout
	}
	return s.Timeout.Duration
}

// MaxBytesOrDefault returns the size limit of a fetch.
func (s Settings) MaxBytesOrDefault() int64 {
	if s.MaxBytes == nil {
		return defaultMaxBytes
	}
	return s.MaxBytes.Value()
}

// PathsOf returns the paths that the node with this name reads.
func (s Settings) PathsOf(node string) []string {
	if len(s.Paths) == 0 {
		return []string{"."}
	}
	paths := make([]string, len(s.Paths))
	for i, p := range s.Paths {
		paths[i] = path.Clean(strings.ReplaceAll(p, nodePlaceholder, node))
	}
	return paths
}

// Files returns the fields that name files.
func (s *Settings) Files() []*string {
	return []*string{&s.TokenFile, &s.CAFile, &s.SSHKeyFile, &s.KnownHostsFile, &s.AllowedSignersFile}
}

// Absolute returns s with absolute file paths.
func (s Settings) Absolute() (Settings, error) {
	for _, file := range s.Files() {
		if *file == "" {
			continue
		}
		absolute, err := filepath.Abs(*file)
		if err != nil {
			return s, err
		}
		*file = absolute
	}
	return s, nil
}

// Address returns the URL for display. It lacks the user of an HTTP URL, which may be a token.
func (s Settings) Address() string {
	e, err := ParseURL(s.URL)
	switch {
	case err != nil:
		return ""
	case e.Scheme == "ssh":
		return s.URL
	default:
		return e.Scheme + "://" + e.Host + e.Path
	}
}

// Validate returns all errors of the settings. The errors quote no URL, which may contain a password.
// Validate reads no file, because a node must start its applications even if it cannot fetch.
func (s Settings) Validate() error {
	if !s.IsSet() {
		if len(s.Paths) == 0 {
			s.Paths = nil // an empty list counts as unset
		}
		if reflect.ValueOf(s).IsZero() {
			return nil
		}
		return fielderror.Errorf("manifestRepository.url", "required when the section has other settings")
	}

	var errs []error
	report := func(field, format string, args ...any) {
		errs = append(errs, fielderror.Errorf("manifestRepository."+field, format, args...))
	}
	if e, err := ParseURL(s.URL); err != nil {
		report("url", "%v", err)
	} else {
		s.validateAccess(e, report)
	}
	if !isValidRef(s.RefOrDefault()) {
		report("ref", "%q is not the name of a branch, a tag or a commit", s.Ref)
	}
	for i, p := range s.Paths {
		field := fmt.Sprintf("paths[%d]", i)
		switch {
		case !filepath.IsLocal(p):
			report(field, "%q is not in the repository: want a relative path, such as nodes/%s", p, nodePlaceholder)
		case strings.ContainsAny(strings.ReplaceAll(p, nodePlaceholder, ""), "{}*?"):
			report(field, "%q: the only placeholder is %s, and there are no patterns", p, nodePlaceholder)
		}
	}
	if s.Proxy != "" && !isValidProxy(s.Proxy) {
		report("proxy", "want http://HOST:PORT or socks5://HOST:PORT")
	}
	if s.IntervalOrDefault() < time.Second {
		report("interval", "%v is too short: at least 1s", s.IntervalOrDefault())
	}
	if s.TimeoutOrDefault() < time.Second {
		report("timeout", "%v is too short: at least 1s", s.TimeoutOrDefault())
	}
	if n := s.MaxBytesOrDefault(); n < 1 || n > largestMaxBytes {
		report("maxBytes", "%v is out of range: 1 to 1Gi", s.MaxBytes)
	}
	return errors.Join(errs...)
}

// validateAccess checks that the credentials are those of the URL's scheme.
func (s Settings) validateAccess(e Endpoint, report func(field, format string, args ...any)) {
	isSSH := e.Scheme == "ssh"
	for _, f := range []struct {
		name, value        string
		isUsed, isRequired bool
	}{
		{"tokenFile", s.TokenFile, !isSSH, false},
		{"caFile", s.CAFile, e.Scheme == "https", false},
		{"sshKeyFile", s.SSHKeyFile, isSSH, isSSH},
		{"knownHostsFile", s.KnownHostsFile, isSSH, isSSH},
		{"proxy", s.Proxy, e.Scheme != "http", false},
	} {
		switch {
		case f.value != "" && !f.isUsed:
			report(f.name, "not used with %s: remove it, or change the URL", e.Scheme)
		case f.value == "" && f.isRequired:
			report(f.name, "required with ssh")
		}
	}

	hasHTTPUser := !isSSH && e.User != ""
	if hasHTTPUser && s.TokenFile == "" {
		report("url", "it has a user, but tokenFile is not set; a token belongs in that file")
	}
}

// invalidRef matches what git-check-ref-format(1) forbids, and a name that looks like an option.
var invalidRef = regexp.MustCompile(`[\x00-\x20\x7f~^:?*\[\\]|\.\.|@\{|//|^[-/]|[./]$`)

func isValidRef(ref string) bool { return !invalidRef.MatchString(ref) }

func isValidProxy(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	return u.Hostname() != "" && slices.Contains([]string{"http", "socks5", "socks5h"}, u.Scheme)
}

// An Endpoint is a parsed URL.
type Endpoint struct{ Scheme, User, Host, Path string }

// scpLike matches git's short form of an SSH URL.
var scpLike = regexp.MustCompile(`^([^@/:\s]+)@([^@/:\s]+):([^@\s]+)$`)

// ParseURL parses a repository's URL. Its errors do not quote the URL, which may contain a password.
func ParseURL(text string) (Endpoint, error) {
	const want = "want https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH"
	if parts := scpLike.FindStringSubmatch(text); parts != nil {
		return Endpoint{Scheme: "ssh", User: parts[1], Host: parts[2], Path: parts[3]}, nil
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" {
		return Endpoint{}, errors.New(want)
	}

	_, hasPassword := u.User.Password()
	switch {
	case !slices.Contains([]string{"https", "http", "ssh"}, u.Scheme):
		return Endpoint{}, errors.New(want)
	case hasPassword:
		return Endpoint{}, errors.New("it contains a password; put that into a file, and name the file in tokenFile")
	case u.RawQuery != "" || u.Fragment != "":
		return Endpoint{}, errors.New("remove the part from ? or #; the branch goes into ref")
	case u.Scheme == "http" && !isLoopback(u.Hostname()):
		return Endpoint{}, errors.New("http:// is allowed only on loopback, because anyone on the way could run pods on the node: use https:// or ssh://")
	}

	e := Endpoint{Scheme: u.Scheme, User: u.User.Username(), Host: u.Host, Path: u.Path}
	if e.Scheme == "ssh" && strings.HasPrefix(e.Path, "/~") { // as in git, this is a home directory
		e.Path = e.Path[1:]
	}
	return e, nil
}

func isLoopback(host string) bool {
	address, err := netip.ParseAddr(host)
	if err != nil {
		return host == "localhost"
	}
	return address.IsLoopback()
}
