package manifesturl

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// A Source specifies where and how to fetch manifests. The JSON names are the keys of the
// `manifestURL` section of the node configuration. Files are read for each request, so their
// contents can be rotated.
type Source struct {
	// URL is an http://, https:// or unix:// URL. The last contains a socket path and a request path:
	// unix:///run/pods.sock:/pods. If URL is empty, no other field may be set.
	URL string `json:"url,omitempty"`
	// Headers are sent with each request, only to the URL's own origin.
	Headers map[string][]string `json:"headers,omitempty"`
	// CAFile contains the PEM CA certificates for verifying the server. The default is the host's
	// trust store.
	CAFile string `json:"caFile,omitempty"`
	// CertFile and KeyFile contain the PEM client certificate and key.
	CertFile string `json:"certFile,omitempty"`
	KeyFile  string `json:"keyFile,omitempty"`
	// BearerTokenFile contains a token, which is never sent unencrypted to another host. The file need
	// not exist at startup.
	BearerTokenFile string `json:"bearerTokenFile,omitempty"`
	// SignatureKeyFile contains one or more PEM public keys, Ed25519 or ECDSA P-256. If it is set, a
	// response is accepted only if URL.sig contains its signature by one of them.
	SignatureKeyFile string `json:"signatureKeyFile,omitempty"`
	// Period is the interval between requests, with 10% jitter. The default is 20s, like upstream's
	// httpCheckFrequency; the minimum is 1s.
	Period metav1.Duration `json:"period,omitzero"`
	// Timeout covers one request, including redirects and the signature. The default is 10s, like
	// upstream's; the minimum is 1s.
	Timeout metav1.Duration `json:"timeout,omitzero"`
	// MaxBytes limits the decompressed size of a response. The default and maximum is 10Mi.
	MaxBytes *resource.Quantity `json:"maxBytes,omitempty"`
}

// IsSet reports whether there is a URL.
func (s Source) IsSet() bool { return s.URL != "" }

func (s Source) period() time.Duration  { return cmp.Or(s.Period.Duration, 20*time.Second) }
func (s Source) timeout() time.Duration { return cmp.Or(s.Timeout.Duration, 10*time.Second) }

func (s Source) maxBytes() int64 {
	if s.MaxBytes == nil {
		return manifest.MaxFileSize
	}
	return s.MaxBytes.Value()
}

// Absolute returns s with absolute file paths.
func (s Source) Absolute() (Source, error) {
	var errs []error
	for _, file := range []*string{&s.CAFile, &s.CertFile, &s.KeyFile, &s.BearerTokenFile, &s.SignatureKeyFile} {
		if *file == "" {
			continue
		}
		full, err := filepath.Abs(*file)
		*file = full
		errs = append(errs, err)
	}
	return s, errors.Join(errs...)
}

// Address returns the URL for display, without the user, password and query, which may be secret.
// It is empty if there is no URL.
func (s Source) Address() string {
	t, err := parseTarget(s.URL)
	switch {
	case !s.IsSet():
		return ""
	case err != nil:
		return "manifest URL"
	default:
		return t.address
	}
}

// Check validates s and the files that it names, and returns all errors. field is the prefix for
// field names, such as "manifestURL".
func (s Source) Check(field string) error {
	if !s.IsSet() {
		return s.checkUnset(field)
	}
	var errs []error
	report := func(name, format string, args ...any) {
		errs = append(errs, fielderror.Errorf(field+"."+name, format, args...))
	}

	t, err := parseTarget(s.URL)
	if err != nil {
		report("url", "%w", err)
		return errors.Join(errs...) // the other checks need the URL
	}

	for name := range s.Headers {
		if why := badHeader(name, s.Headers[name]); why != "" {
			shown, _, _ := strings.Cut(name, ":") // without a space after the colon, YAML makes the value part of the name
			shown, _, _ = strings.Cut(shown, " ")
			report("headers", "%q: %s", shown, why)
		}
		if s.BearerTokenFile != "" && strings.EqualFold(name, "Authorization") {
			report("headers", "%q: bearerTokenFile also sets it; remove one of the two", name)
		}
	}

	if t.url.Scheme != "https" {
		for name, file := range map[string]string{"caFile": s.CAFile, "certFile": s.CertFile, "keyFile": s.KeyFile} {
			if file != "" {
				report(name, "not used with %s: use an https:// URL, or remove the field", t.url.Scheme)
			}
		}
	}
	if (s.CertFile == "") != (s.KeyFile == "") {
		report("certFile", "must be set together with keyFile")
	}
	if s.BearerTokenFile != "" && t.inTheClear() {
		report("bearerTokenFile", "the token would cross the network in the clear: use an https:// URL")
	}

	if len(errs) == 0 {
		_, errTLS := s.tlsConfig()
		_, errKeys := s.keys()
		errs = append(errs, fielderror.Within(field, errors.Join(errTLS, errKeys)))
	}
	if s.period() < time.Second {
		report("period", "%v is too short: at least 1s", s.period())
	}
	if s.timeout() < time.Second {
		report("timeout", "%v is too short: at least 1s", s.timeout())
	}

	if n := s.maxBytes(); n < 1 || n > manifest.MaxFileSize {
		report("maxBytes", "%v is out of range: 1 to 10Mi", s.MaxBytes)
	}
	return errors.Join(errs...)
}

// checkUnset rejects settings that would be ignored without a URL.
func (s Source) checkUnset(field string) error {
	hasFiles := s.CAFile+s.CertFile+s.KeyFile+s.BearerTokenFile+s.SignatureKeyFile != ""
	hasDurations := s.Period.Duration != 0 || s.Timeout.Duration != 0
	hasRequestOptions := len(s.Headers) > 0 || s.MaxBytes != nil
	if hasFiles || hasDurations || hasRequestOptions {
		return fielderror.Errorf(field+".url", "required when the section has other settings")
	}
	return nil
}

// reserved are the headers that the client sets itself.
var reserved = []string{"Connection", "Content-Length", "If-Modified-Since", "If-None-Match", "Range", "Te", "Trailer", "Transfer-Encoding", "Accept-Encoding"}

// badHeader returns why a configured header is rejected, or "" if it is valid.
func badHeader(name string, values []string) string {
	const token = "!#$%&'*+-.^_`|~0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	switch {
	case name == "" || strings.Trim(name, token) != "":
		return "invalid header name"
	case slices.Contains(reserved, http.CanonicalHeaderKey(name)):
		return "the client sets this header; remove it"
	case slices.ContainsFunc(values, func(v string) bool { return strings.ContainsAny(v, "\r\n\x00") }):
		return "its value contains a line break"
	default:
		return ""
	}
}

// A target is a parsed URL.
type target struct {
	url     *url.URL // the request URL; its host is "localhost" for a socket
	socket  string   // socket path, or ""
	address string   // for display, without credentials
}

func parseTarget(text string) (target, error) {
	const want = "want https://host/path, http://host/path, or unix:///path/of/socket:/path"
	u, err := url.Parse(text)
	if err != nil {
		// The parse error includes the URL, which may contain a secret.
		return target{}, errors.New("not a URL: " + want)
	}
	switch {
	case u.Scheme == "unix":
		return parseSocket(u)
	case u.Scheme == "":
		return target{}, errors.New("it has no scheme: " + want)
	case u.Scheme != "http" && u.Scheme != "https":
		return target{}, fmt.Errorf("unsupported scheme %q: %s", u.Scheme, want)
	case u.Hostname() == "":
		return target{}, errors.New("it has no host: " + want)
	}
	u.Host = strings.ToLower(u.Host)
	shown := url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}
	return target{url: u, address: shown.String()}, nil
}

// parseSocket parses a URL of the form unix:///path/of/socket:/path.
func parseSocket(u *url.URL) (target, error) {
	socket, path, _ := strings.Cut(u.Path, ":")
	isSocketPath := filepath.IsAbs(socket) && socket != "/"
	if u.Host != "" || !isSocketPath {
		return target{}, errors.New("want unix:// with the whole path of a socket, such as unix:///run/pods.sock:/pods")
	}
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	request := &url.URL{Scheme: "http", Host: "localhost", Path: path, RawQuery: u.RawQuery}
	return target{url: request, socket: socket, address: "unix://" + socket + ":" + path}, nil
}

// inTheClear reports whether requests cross the network unencrypted.
func (t target) inTheClear() bool {
	isLocal := t.socket != "" || t.url.Hostname() == "localhost"
	if t.url.Scheme == "https" || isLocal {
		return false
	}
	ip, err := netip.ParseAddr(t.url.Hostname())
	return err != nil || !ip.IsLoopback()
}

// signature returns the target of the signature: the path with ".sig" appended.
func (t target) signature() target {
	u := *t.url
	u.Path += ".sig"
	if u.RawPath != "" {
		u.RawPath += ".sig"
	}
	t.url = &u
	t.address += ".sig"
	return t
}

// sameOrigin reports whether credentials for t may be sent to u.
func (t target) sameOrigin(u *url.URL) bool {
	return t.url.Scheme == u.Scheme && hostPort(t.url) == hostPort(u)
}

func hostPort(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return net.JoinHostPort(strings.ToLower(u.Hostname()), port)
}
