package manifesturl

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// maxMessage limits the length of a failure's message, in bytes.
const maxMessage = 1 << 10

// maxRedirects is how many redirects one request may follow, as in net/http.
const maxRedirects = 9

// validators are the ETag and Last-Modified headers of a response. A conditional request sends them back,
// so that the server can respond with 304 Not Modified.
type validators struct {
	ETag         string `json:"etag,omitempty"`
	LastModified string `json:"lastModified,omitempty"`
	// Request is a hash of the final request, after redirects. For any other request, "not
	// modified" would refer to a different document.
	Request string `json:"request,omitempty"`
}

// forRequest returns v if it belongs to the request, and the zero value otherwise.
func (v validators) forRequest(request string) validators {
	if v.Request != request {
		return validators{}
	}
	return v
}

// A response is a complete response, verified if keys are configured.
type response struct {
	unchanged  bool // the status was 304, and the other fields are empty
	body       []byte
	signature  []byte // nil if no signature is required
	validators validators
}

// A failure is the reason why a request yielded no usable response. The same cause always has the
// same message, so that it is reported once.
type failure struct {
	message string
	hint    shellword.Remedy
	wait    time.Duration // the server's Retry-After, or 0
}

func (f *failure) Error() string { return f.message }

// failed returns a failure. The message may include text from the server and is truncated, because
// logs and reports repeat it.
func failed(hint shellword.Remedy, format string, args ...any) *failure {
	message := fmt.Sprintf(format, args...)
	if len(message) > maxMessage {
		message = strings.ToValidUTF8(message[:maxMessage], "") + "..."
	}
	return &failure{message: message, hint: hint}
}

// A client fetches one URL.
type client struct {
	source Source
	target target
}

// get fetches the document and, if keys are configured, its signature. Every error is a *failure.
func (c *client) get(ctx context.Context, cached validators) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, c.source.timeout())
	defer cancel()
	keys, err := c.source.keys()
	if err != nil {
		return response{}, failed(hintFixFile, "%v", err)
	}
	r, err := c.request(ctx, c.target, cached, c.source.maxBytes())
	if err != nil {
		return r, err
	}
	if r.unchanged || keys == nil {
		return r, nil
	}

	sigTarget := c.target.signature()
	sig, err := c.request(ctx, sigTarget, validators{}, maxSignature)
	if f, ok := errors.AsType[*failure](err); ok {
		return response{}, &failure{message: "the signature " + sigTarget.address + ": " + f.message, hint: f.hint, wait: f.wait}
	}
	if err := keys.verify(r.body, sig.body); err != nil {
		return response{}, failed(shellword.Remedyf("sign the document and serve the signature at %s", sigTarget.address), "%v", err)
	}
	r.signature = sig.body
	return r, nil
}

// request sends one GET and follows its redirects.
func (c *client) request(ctx context.Context, to target, cached validators, limit int64) (response, error) {
	next := to.url
	for range maxRedirects + 1 {
		id := c.identity(next)
		conditions := cached.forRequest(id)
		resp, err := c.hop(ctx, to, next, conditions)
		if err != nil {
			return response{}, err
		}
		if !isRedirect(resp.StatusCode) {
			r, err := readResponse(ctx, resp, conditions, limit)
			if r.validators != (validators{}) {
				r.validators.Request = id
			}
			return r, err
		}
		resp.Body.Close() // the body is not needed
		next, err = redirected(to, next, resp)
		if err != nil {
			return response{}, err
		}
	}
	return response{}, failed("use the final URL", "more than %d redirects", maxRedirects)
}

// identity hashes everything that a response depends on: the URL with its query and user, and the
// headers.
func (c *client) identity(next *url.URL) string {
	text := fmt.Appendf(nil, "%q", next)
	for _, name := range slices.Sorted(maps.Keys(c.source.Headers)) {
		text = fmt.Appendf(text, " %q %q", name, c.source.Headers[name])
	}
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// hop sends one request without following redirects. The connection is not reused: the next request
// is much later and may use rotated certificates.
func (c *client) hop(ctx context.Context, to target, next *url.URL, cached validators) (*http.Response, error) {
	req, err := c.prepare(ctx, to, next, cached)
	if err != nil {
		return nil, err
	}
	transport, err := c.transport(to, to.sameOrigin(next))
	if err != nil {
		return nil, failed(hintFixFile, "%v", err)
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, failed(hintOf(err), "%s", describe(ctx, err))
	}
	return resp, nil
}

const hintFixFile = "fix the file; it is read for each request"

func isRedirect(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}

// redirected returns the target of a redirect.
func redirected(to target, from *url.URL, resp *http.Response) (*url.URL, error) {
	location, err := url.Parse(resp.Header.Get("Location"))
	if err != nil || resp.Header.Get("Location") == "" {
		return nil, failed("", "the server returned %d without a valid Location", resp.StatusCode)
	}
	next := from.ResolveReference(location)
	next.Fragment = ""
	next.User = nil
	isHTTP := next.Scheme == "http" || next.Scheme == "https"
	switch {
	case !isHTTP || next.Host == "":
		return nil, failed("", "redirect to a URL that is not http or https")
	case from.Scheme == "https" && next.Scheme == "http":
		return nil, failed("use an https:// URL that does not redirect", "a redirect leads from https to http, on %s", next.Host)
	case to.socket != "" && !to.sameOrigin(next):
		return nil, failed("", "a redirect leads away from the socket, to %s", next.Host)
	}
	if to.sameOrigin(next) {
		next.User = to.url.User
	}
	return next, nil
}

// transport loads the TLS files and returns a transport for one request. The client certificate is
// presented only to the URL's own origin.
func (c *client) transport(to target, sameOrigin bool) (*http.Transport, error) {
	t := &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, DisableKeepAlives: true, MaxResponseHeaderBytes: 256 << 10}
	if to.socket != "" {
		t.Proxy = nil
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", to.socket)
		}
		return t, nil
	}
	tlsConfig, err := c.source.tlsConfig()
	if err != nil {
		return nil, err
	}
	t.TLSClientConfig = tlsConfig
	if !sameOrigin {
		t.TLSClientConfig.Certificates = nil
	}
	return t, nil
}

// prepare builds the request. Custom headers and credentials are sent only to the URL's own origin.
func (c *client) prepare(ctx context.Context, to target, next *url.URL, cached validators) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, next.String(), nil)
	if err != nil {
		return nil, failed("", "cannot build a request for the URL")
	}
	req.Header.Set("User-Agent", "holdfast/"+version.Version)
	req.Header.Set("Accept", "application/yaml, application/json;q=0.9, */*;q=0.5")
	if to.sameOrigin(next) {
		for name, values := range c.source.Headers {
			req.Header[http.CanonicalHeaderKey(name)] = values
		}
		if host := req.Header.Get("Host"); host != "" {
			req.Host = host
			req.Header.Del("Host")
		}
		token, err := c.source.token()
		if err != nil {
			return nil, failed(hintFixFile, "%v", err)
		}
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		} else if user := next.User; user != nil && req.Header.Get("Authorization") == "" {
			password, _ := user.Password()
			req.SetBasicAuth(user.Username(), password)
		}
	}

	if cached.ETag != "" {
		req.Header.Set("If-None-Match", cached.ETag)
	}
	if cached.LastModified != "" {
		req.Header.Set("If-Modified-Since", cached.LastModified)
	}
	return req, nil
}

// readResponse reads and validates a response.
func readResponse(ctx context.Context, resp *http.Response, cached validators, limit int64) (response, error) {
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusNotModified && cached != (validators{}):
		return response{unchanged: true}, nil
	case resp.StatusCode != http.StatusOK:
		return response{}, statusFailure(resp)
	case resp.ContentLength > limit:
		return response{}, tooLarge(limit)
	}

	body, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if int64(len(body)) > limit {
		return response{}, tooLarge(limit)
	}
	if err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return response{}, failed("check the server and any proxy", "the response is truncated")
		}
		return response{}, failed(hintOf(err), "%s", describe(ctx, err))
	}
	if len(bytes.TrimSpace(body)) == 0 {
		return response{}, failed("serve an empty list to remove every pod: {apiVersion: v1, kind: List, items: []}", "the response is empty")
	}

	if endUnknown(resp) && !json.Valid(body) {
		return response{}, failed("configure the server to send Content-Length, or serve JSON",
			"the response has no length, so truncated YAML would go undetected")
	}
	return response{body: body, validators: validators{ETag: resp.Header.Get("ETag"), LastModified: resp.Header.Get("Last-Modified")}}, nil
}

// endUnknown reports whether the body is delimited only by the connection closing, which makes
// truncation undetectable.
func endUnknown(resp *http.Response) bool {
	framed := resp.ProtoMajor >= 2 || len(resp.TransferEncoding) > 0
	if framed || resp.Uncompressed {
		return false
	}
	return resp.ContentLength < 0
}

func tooLarge(limit int64) *failure {
	return failed("serve fewer pods, or raise manifestURL.maxBytes", "the response is larger than %d bytes", limit)
}

// statusFailure returns the failure for an unsuccessful status code.
func statusFailure(resp *http.Response) *failure {
	var hint shellword.Remedy
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		hint = "check headers, bearerTokenFile and certFile in the manifestURL section"
	case http.StatusNotFound:
		hint = "check the path of manifestURL.url"
	}
	text := cmp.Or(http.StatusText(resp.StatusCode), "unknown status")
	f := failed(hint, "the server returned %d %s", resp.StatusCode, text)
	f.wait = retryAfter(resp.Header.Get("Retry-After"), time.Now())
	return f
}

// retryAfter parses a number of seconds or a date. It returns 0 for anything else.
func retryAfter(text string, now time.Time) time.Duration {
	if seconds, err := strconv.Atoi(text); err == nil {
		seconds = max(seconds, 0)
		seconds = min(seconds, int(maxRetryAfter.Seconds()))
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		wait := max(at.Sub(now), 0)
		return min(wait, maxRetryAfter)
	}
	return 0
}

// describe formats a network error without the details that vary between attempts, such as local
// ports and the current time.
func describe(ctx context.Context, err error) string {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "the server's certificate has expired, or is not valid yet"
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if dns.IsNotFound {
			return "no such host: " + dns.Name
		}
		return "the address of " + dns.Name + " cannot be looked up"
	}
	netErr, isNetErr := errors.AsType[net.Error](err)
	netTimeout := isNetErr && netErr.Timeout()
	if netTimeout || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return "the request timed out"
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		where := ""
		if op.Op == "dial" && op.Addr != nil {
			where = " to " + op.Addr.String()
		}
		return op.Op + where + ": " + op.Err.Error()
	}
	return err.Error()
}

// hintOf returns the remedy for a network error.
func hintOf(err error) shellword.Remedy {
	_, unknownCA := errors.AsType[x509.UnknownAuthorityError](err)
	_, wrongHost := errors.AsType[x509.HostnameError](err)
	switch {
	case unknownCA:
		return "set manifestURL.caFile to the server's CA certificate"
	case wrongHost:
		return "use a host name that the server's certificate lists"
	default:
		return ""
	}
}
