package podconn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// A Client sends the requests of httpGet actions. It keeps no connection open, and verifies no certificate.
type Client struct {
	http *http.Client
	h2c  *http.Client // for HTTP/2 without TLS
}

// NewClient returns a Client.
func NewClient() *Client {
	return &Client{http: httpClient(false), h2c: httpClient(true)}
}

func httpClient(h2c bool) *http.Client {
	transport := &http.Transport{
		TLSClientConfig:    &tls.Config{InsecureSkipVerify: true}, // as upstream: the certificate is meant for the container's clients
		ForceAttemptHTTP2:  !h2c,
		DisableKeepAlives:  true,
		DisableCompression: true,
		DialContext:        func(ctx context.Context, _, address string) (net.Conn, error) { return Dial(ctx, address) },
	}
	if h2c {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	return &http.Client{Transport: transport, CheckRedirect: checkRedirect}
}

// checkRedirect allows redirects only on the same host, so that a container cannot steer the kubelet to an
// address that the container itself cannot reach.
func checkRedirect(req *http.Request, via []*http.Request) error {
	if req.URL.Hostname() != via[0].URL.Hostname() {
		return http.ErrUseLastResponse
	}
	if len(via) >= 10 {
		return errors.New("stopped after 10 redirects")
	}
	return nil
}

// NewRequest returns the request of an action. The action's headers replace the default ones, such as UserAgent(purpose).
func NewRequest(ctx context.Context, action *v1.HTTPGetAction, container *v1.Container, podIP, purpose string) (*http.Request, error) {
	address, err := Address(action.Host, action.Port, container, podIP)
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(action.Path)
	if err != nil {
		target = &url.URL{Path: action.Path} // the pod was admitted, so use the path verbatim
	}
	target.Host = address
	target.Scheme = "http"
	if strings.EqualFold(string(action.Scheme), string(v1.URISchemeHTTPS)) {
		target.Scheme = "https"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, err
	}

	for _, header := range action.HTTPHeaders {
		req.Header.Add(header.Name, header.Value)
	}
	if _, ok := req.Header["User-Agent"]; !ok {
		req.Header.Set("User-Agent", UserAgent(purpose))
	}
	switch _, ok := req.Header["Accept"]; {
	case !ok:
		req.Header.Set("Accept", "*/*")
	case req.Header.Get("Accept") == "":
		req.Header.Del("Accept") // an empty value suppresses the header
	}
	req.Host = req.Header.Get("Host")
	return req, nil
}

// Do sends a request with an action's protocol, which may be nil. A redirect to another host is returned as the response.
func (c *Client) Do(req *http.Request, protocol *v1.HTTPProtocol) (*http.Response, error) {
	if ptr.Deref(protocol, "") == v1.HTTPProtocolHTTP2 {
		return c.h2c.Do(req)
	}
	return c.http.Do(req)
}
