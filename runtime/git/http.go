package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

const (
	refsPath     = "/info/refs"
	maxRedirects = 5

	// Some servers speak git's protocol only to a client whose name begins with "git/".
	userAgent = "git/holdfast"
)

// An httpConnection speaks git's "smart" protocol over HTTP. See gitprotocol-http(5).
type httpConnection struct {
	client *http.Client
	// origin is the configured URL. Only its scheme and host get the token.
	origin url.URL
	// base is the URL of the repository after redirects.
	base url.URL

	user, token, tokenSuspicion string
	// body is the body of the last response, or nil.
	body io.ReadCloser
}

func newHTTPConnection(req request) (*httpConnection, error) {
	c := &httpConnection{
		origin:         url.URL{Scheme: req.Scheme, Host: req.Host, Path: strings.TrimSuffix(req.Path, "/")},
		user:           cmp.Or(req.User, "git"),
		tokenSuspicion: req.TokenSuspicion,
	}
	c.base = c.origin
	if req.TokenFile != "" {
		c.token = strings.TrimSpace(string(req.Files[req.TokenFile]))
		if c.token == "" {
			return nil, fmt.Errorf("manifestRepository.tokenFile: %s is empty", req.TokenFile)
		}
	}

	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		// Go's default adds a post-quantum key exchange, which would be a third of the bytes of a poll.
		TLSClientConfig: &tls.Config{CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}},
	}
	if req.Proxy != "" {
		proxy, err := parseProxy(req.Proxy)
		if err != nil {
			return nil, err
		}
		transport.Proxy = http.ProxyURL(proxy)
	}
	if req.CAFile != "" {
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(req.Files[req.CAFile]) {
			return nil, fmt.Errorf("manifestRepository.caFile: %s holds no PEM certificate", req.CAFile)
		}
		transport.TLSClientConfig.RootCAs = roots
	}
	c.client = &http.Client{Transport: transport, CheckRedirect: c.checkRedirect}
	return c, nil
}

// checkRedirect lets the first request follow a repository that has moved, as git does.
func (c *httpConnection) checkRedirect(next *http.Request, via []*http.Request) error {
	switch {
	case via[0].Method != http.MethodGet:
		return http.ErrUseLastResponse
	case len(via) > maxRedirects:
		return errors.New("the server redirects too often")
	case next.URL.Scheme != "https" && !c.isOrigin(next.URL):
		return errors.New("the server redirects to a URL without TLS")
	}
	c.authorize(next)
	return nil
}

func (c *httpConnection) isOrigin(u *url.URL) bool {
	return u.Scheme == c.origin.Scheme && strings.EqualFold(u.Host, c.origin.Host)
}

func (c *httpConnection) authorize(r *http.Request) {
	r.Header.Del("Authorization")
	if c.token != "" && c.isOrigin(r.URL) {
		r.SetBasicAuth(c.user, c.token)
	}
}

func (c *httpConnection) greeting(ctx context.Context) (io.Reader, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base.String()+refsPath+"?service=git-upload-pack", nil)
	if err != nil {
		return nil, err
	}
	response, err := c.do(r, true) //nolint:bodyclose // the next request or close does
	if err != nil {
		return nil, err
	}
	final := response.Request.URL
	path, isRepository := strings.CutSuffix(final.Path, refsPath)
	contentType := response.Header.Get("Content-Type")
	isAdvertisement := strings.HasPrefix(contentType, "application/x-git-upload-pack-advertisement")
	if !isRepository || !isAdvertisement {
		return nil, errNotGit
	}
	c.base = url.URL{Scheme: final.Scheme, Host: final.Host, Path: path}
	return response.Body, nil
}

func (c *httpConnection) send(ctx context.Context, body []byte, version2 bool) (io.Reader, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.base.String()+"/git-upload-pack", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/x-git-upload-pack-request")
	r.Header.Set("Accept", "application/x-git-upload-pack-result")
	response, err := c.do(r, version2) //nolint:bodyclose // the next request or close does
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// do sends a request, and returns an error unless the status is 200.
func (c *httpConnection) do(r *http.Request, version2 bool) (*http.Response, error) {
	if c.body != nil {
		// The connection is reused only if the last response has been read to its end.
		_, _ = io.CopyN(io.Discard, c.body, 4096)
		c.close()
	}
	r.Header.Set("User-Agent", userAgent)
	if version2 {
		r.Header.Set("Git-Protocol", "version=2")
	}
	c.authorize(r)

	response, err := c.client.Do(r)
	if err != nil {
		return nil, describeHTTPError(err)
	}
	c.body = response.Body
	if response.StatusCode != http.StatusOK {
		return nil, statusError{c.describeStatus(response), response.Header.Get("Retry-After")}
	}
	return response, nil
}

// A statusError is a response with a status other than 200.
type statusError struct {
	error
	retryAfter string
}

// describeHTTPError removes the URL, which may have a secret query after a redirect, and adds a remedy.
func describeHTTPError(err error) error {
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w; for a private CA, set manifestRepository.caFile", err)
	}
	return err
}

// describeStatus returns the error for a status other than 200. It does not quote the response, which may
// repeat the request's credentials.
func (c *httpConnection) describeStatus(response *http.Response) error {
	code := response.StatusCode
	status := fmt.Sprintf("the server responds with %d %s", code, http.StatusText(code))
	isDenied := code == http.StatusUnauthorized || code == http.StatusForbidden
	switch {
	case isDenied && c.token == "":
		return errors.New(status + "; for a private repository, set manifestRepository.tokenFile")
	case isDenied && !c.isOrigin(response.Request.URL):
		return fmt.Errorf("%s after a redirect to %s, which does not get the token; change manifestRepository.url", status, response.Request.URL.Host)
	case isDenied && c.tokenSuspicion != "":
		return errors.New(status + "; in manifestRepository.tokenFile, " + c.tokenSuspicion)
	case isDenied:
		return errors.New(status + "; check that the token has not expired, and may read the repository")
	case code == http.StatusNotFound:
		return errors.New(status + "; check manifestRepository.url, and that the node may read the repository")
	default:
		return errors.New(status)
	}
}

func (c *httpConnection) close() {
	if c.body != nil {
		_ = c.body.Close() // it was only read
	}
}
