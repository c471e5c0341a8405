// Package nodeclient fetches node and pod usage from kubelets.
//
// Kubelets are untrusted. Responses are parsed as they arrive, within size limits and the caller's
// deadline. Redirects are not followed and no proxy is used, so credentials go only to the node
// that was dialed and verified. Every error is a *v1alpha1.Failure with a remedy.
//
// Summaries are read by a [jsonScanner], not by a JSON library. In BenchmarkSummaryDetails, that takes 40 % of
// the CPU of decoding the same members with github.com/go-json-experiment/json.
//
// Calls for different nodes may be concurrent; calls for one node may not. The package runs no
// goroutines between calls.
package nodeclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// DefaultMaxBodyBytes is about forty times the Summary of a full node.
const DefaultMaxBodyBytes = 16 << 20

const (
	defaultPort  = 10250
	resourcePath = "/metrics/resource"
	summaryPath  = "/stats/summary"
	// acceptResource prefers the compact form. Kubelets that lack it respond with text.
	acceptResource = resourcemetrics.CompactType + ",text/plain;q=0.5"
	// fallbackPeriod is how long a fallback lasts: to the Summary API for a node that lacks resourcePath, or to
	// the token for a node that rejects the client certificate.
	fallbackPeriod = 10 * time.Minute
)

// Config configures how kubelets are reached and verified.
type Config struct {
	// REST provides the credentials, CA and dialer, unless a field below overrides them.
	REST *rest.Config
	// Port is the kubelets' port; 0 means 10250.
	Port int
	// UseNodeStatusPort prefers the port in a node's status, if it has one.
	UseNodeStatusPort bool
	// AddressTypes is the order in which a node's addresses are tried; nil means upstream's.
	AddressTypes []corev1.NodeAddressType
	// LocalNode names a node that is tried on loopback after its other addresses.
	LocalNode string

	// CAFile, CertFile and KeyFile are PEM files, reloaded when they change.
	CAFile, CertFile, KeyFile string
	// NoTokenFallback applies with CertFile, which replaces the token of REST. It withholds the token even from
	// a kubelet that rejects the certificate.
	NoTokenFallback bool
	// PinDir turns on trust on first use, and holds one file for each node.
	PinDir string
	// InsecureTLS turns verification off.
	InsecureTLS bool
	// PlainHTTP turns TLS off, and credentials with it.
	PlainHTTP bool

	// MaxBodyBytes limits a response after decompression; 0 means DefaultMaxBodyBytes.
	MaxBodyBytes int64
	// Gzip requests compressed text: a tenth of the traffic, for more CPU at both ends.
	Gzip bool
	Log  *slog.Logger
}

// A Client maintains one connection to each node that it has scraped.
type Client struct {
	cfg      Config
	dial     func(ctx context.Context, network, address string) (net.Conn, error)
	verifier *verifier
	// withToken adds the credentials of Config.REST to a request, and withoutToken adds none.
	withToken, withoutToken http.RoundTripper
	buffers                 buffers

	mu       sync.Mutex // guards kubelets, not what it points to
	kubelets map[string]*kubelet
}

// kubelet is the per-node state that persists between calls.
type kubelet struct {
	target    *store.Target
	addresses []string // host:port, in order of preference
	address   string   // the one that worked last
	conn      *conn    // nil if there is none
	roster    roster
	// summaryUntil is the time until which usage is read from the Summary API, because the node
	// lacks resourcePath.
	summaryUntil time.Time
	// certificateRequested is set if the last TLS handshake requested a client certificate.
	certificateRequested bool
	// tokenUntil is zero unless the kubelet gets the token because it has rejected the client certificate.
	tokenUntil time.Time

	// returnAttempts and returnDue are the backoff of returnToPreferred.
	returnAttempts int
	returnDue      time.Time
}

// New returns a Client. It fails if a file of cfg cannot be used.
func New(cfg Config) (*Client, error) {
	cfg.Port = cmp.Or(cfg.Port, defaultPort)
	cfg.MaxBodyBytes = cmp.Or(cfg.MaxBodyBytes, DefaultMaxBodyBytes)
	if cfg.AddressTypes == nil {
		cfg.AddressTypes = []corev1.NodeAddressType{corev1.NodeHostName, corev1.NodeInternalDNS, corev1.NodeInternalIP, corev1.NodeExternalDNS, corev1.NodeExternalIP}
	}

	c := &Client{cfg: cfg, dial: cfg.REST.Dial, kubelets: map[string]*kubelet{}, withToken: connTransport{}, withoutToken: connTransport{}}
	if c.dial == nil {
		c.dial = (&net.Dialer{KeepAlive: -1}).DialContext // each scrape acts as a keepalive
	}
	if cfg.PlainHTTP {
		return c, nil
	}

	var err error
	c.verifier, err = newVerifier(&cfg)
	if err != nil {
		return nil, err
	}

	c.withToken, err = rest.HTTPWrappersForConfig(cfg.REST, c.withToken)
	if err != nil {
		return nil, fmt.Errorf("load the credentials for kubelets: %w", err)
	}
	if cfg.REST.UserAgent != "" {
		c.withoutToken = transport.NewUserAgentRoundTripper(cfg.REST.UserAgent, c.withoutToken)
	}
	return c, nil
}

// Usage reads /metrics/resource, or the Summary API if the node lacks that. On success it calls
// use, which may retain only the report's strings and Warning, and the result of its Disk.
func (c *Client) Usage(ctx context.Context, t *store.Target, use func(*store.Report)) error {
	k := c.kubelet(t)
	c.returnToPreferred(ctx, k)
	return c.withTokenFallback(k, func() error { return c.usageFromEitherPath(ctx, k, use) })
}

func (c *Client) usageFromEitherPath(ctx context.Context, k *kubelet, use func(*store.Report)) error {
	t := k.target
	if time.Now().After(k.summaryUntil) {
		err := c.usage(ctx, k, url.URL{Path: cmp.Or(t.Path, resourcePath)}, readText, use)
		if t.Path != "" || reasonOf(err) != v1alpha1.NotFound {
			return err
		}
		k.summaryUntil = time.Now().Add(fallbackPeriod)
	}
	err := c.usage(ctx, k, url.URL{Path: summaryPath, RawQuery: "only_cpu_and_memory=true"}, readSummaryUsage, use)
	if err != nil {
		k.summaryUntil = time.Time{}
	}
	return err
}

func (c *Client) usage(ctx context.Context, k *kubelet, u url.URL, read func(io.Reader, *reportBuilder) error, use func(*store.Report)) error {
	requested := time.Now()
	err := c.get(ctx, k, &u, func(body io.Reader, header http.Header) error {
		b := borrow[reportBuilder](&c.buffers.reports)
		defer c.buffers.reports.Put(b)
		b.begin(&k.roster, time.Now())
		defer b.end()
		b.URL = u.String()
		b.Trust = k.conn.trust
		b.Requested = requested
		b.Clock, _ = http.ParseTime(header.Get("Date")) // The header is optional.
		if header.Get("Content-Type") == resourcemetrics.CompactType {
			read = readCompact
		}
		if err := read(body, b); err != nil {
			return err
		}
		if err := b.finish(); err != nil {
			return err
		}
		if b.Warning == nil && k.usesTokenFallback() {
			b.Warning = failure(v1alpha1.CertificateRejected, "the kubelet rejects the client certificate, so it gets the metrics server's token")
		}
		use(&b.Report)
		return nil
	})
	if err != nil {
		// An unfinished report leaves the roster invalid.
		k.roster = roster{}
	}
	return err
}

// Summary reads storage usage and details from the Summary API, for a node whose reports lack them.
func (c *Client) Summary(ctx context.Context, t *store.Target) (disk *store.Disk, details *store.Report, err error) {
	err = c.get(ctx, c.kubelet(t), &url.URL{Path: summaryPath}, func(body io.Reader, _ http.Header) error {
		disk, details, err = readSummaryDetails(body, time.Now())
		return err
	})
	return disk, details, err
}

// Disconnect closes the connection to a node and frees its state.
func (c *Client) Disconnect(node string) {
	c.mu.Lock()
	k := c.kubelets[node]
	delete(c.kubelets, node)
	c.mu.Unlock()
	if k != nil {
		k.disconnect()
	}
}

// Forget is like Disconnect for a node that has left the cluster. It also removes the node's pin,
// because a new node with the same name will have another key.
func (c *Client) Forget(node string) {
	c.Disconnect(node)
	if err := pinDir(c.cfg.PinDir).remove(node); err != nil {
		c.cfg.Log.Warn("cannot remove the pin of a deleted node", "node", node, "err", err)
	}
}

// kubelet returns the state of a node. It resets that state if the node's endpoint has changed.
func (c *Client) kubelet(t *store.Target) *kubelet {
	c.mu.Lock()
	k := c.kubelets[t.Name]
	if k == nil {
		k = &kubelet{}
		c.kubelets[t.Name] = k
	}
	c.mu.Unlock()
	if k.target == nil || !k.target.SameEndpoint(t) {
		k.disconnect()
		*k = kubelet{addresses: c.cfg.addresses(t)}
	}
	k.target = t
	return k
}

// get fills in u's scheme and host, requests it, and passes the body of a successful response to
// read.
func (c *Client) get(ctx context.Context, k *kubelet, u *url.URL, read func(io.Reader, http.Header) error) error {
	if !strings.HasPrefix(u.Path, "/") {
		u.Path = "/" + u.Path
	}
	if k.conn != nil && c.verifier.outdated(k.conn) {
		k.disconnect()
	}

	for {
		reused := k.conn != nil
		if !reused {
			if err := c.connect(ctx, k); err != nil {
				return err
			}
		}
		err := c.exchange(ctx, k, u, read)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		if !reused || !errors.Is(err, errNoResponse) {
			return explain(u.String(), err)
		}
		// The kubelet closed the idle connection; retry on a new one.
	}
}

// exchange makes one request on the node's connection, and closes the connection unless it is
// reusable.
func (c *Client) exchange(ctx context.Context, k *kubelet, u *url.URL, read func(io.Reader, http.Header) error) error {
	conn := k.conn
	reusable := false
	stop := context.AfterFunc(ctx, conn.close)
	buffered := c.buffers.forConn(conn)
	defer func() {
		unread := c.buffers.release(buffered) + len(conn.socket.unread)
		isOpen := stop() // Otherwise ctx is done, and has closed the connection.
		if !isOpen || !reusable || unread > 0 {
			k.disconnect()
		}
	}()

	u.Scheme = "https"
	u.Host = conn.address
	if c.cfg.PlainHTTP {
		u.Scheme = "http"
	}

	// The URL is copied because u appears in the scrape status and in errors, where this query would be noise.
	request := http.Request{Method: http.MethodGet, URL: new(*u), Header: http.Header{}}
	if u.Path == resourcePath {
		request.URL.RawQuery = usedSeriesQuery
	}
	if u.Path != summaryPath {
		request.Header.Set("Accept", acceptResource)
	}
	if c.cfg.Gzip {
		request.Header.Set("Accept-Encoding", "gzip")
	}

	withConn := context.WithValue(ctx, connKey{}, buffered)
	//nolint:bodyclose // Close would read an endless body to its end; the connection is closed instead.
	response, err := c.transport(k).RoundTrip(request.WithContext(withConn))
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		errorBody, err := io.ReadAll(&limitedReader{response.Body, maxErrorBytes, errTooLarge})
		// Reconnect after a 401, since the next handshake may offer a renewed client certificate.
		reusable = err == nil && !response.Close && response.StatusCode > http.StatusUnauthorized
		return statusFailure(response.StatusCode, u.Path, errorBody)
	}

	if response.ContentLength > c.cfg.MaxBodyBytes {
		return errTooLarge
	}
	// The limit on the connection is twice that of the body, to allow for the framing of chunks.
	buffered.limit.left = 2 * min(c.cfg.MaxBodyBytes, math.MaxInt64/2)
	buffered.limit.err = errTooLarge
	body := &limitedReader{response.Body, c.cfg.MaxBodyBytes, errTooLarge}
	if response.Header.Get("Content-Encoding") == "gzip" {
		inflated := borrow[inflater](&c.buffers.inflaters)
		defer c.buffers.inflaters.Put(inflated)
		if err := inflated.reset(response.Body); err != nil {
			return err
		}
		body.reader = inflated
	}

	if err := read(body, response.Header); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, body)
	reusable = err == nil && !response.Close
	return nil
}
