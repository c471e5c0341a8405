// Package kubeletsim simulates kubelets for tests and benchmarks of metrics servers: real
// HTTPS on loopback, counters that advance with the clock, and faults on demand.
//
// A Kubelet's methods are safe for concurrent use.
package kubeletsim

import (
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// Capacity and usage of every simulated node, container, pod and volume.
const (
	CapacityCores  = 16
	CapacityMemory = 64 << 30

	NodeCores  = 8.123456789
	NodeMemory = 12 << 30
	NodeSwap   = 64 << 20

	ContainerCores  = 0.123456789
	ContainerMemory = 100 << 20
	ContainerSwap   = 1 << 20
	ContainerRootfs = 3 << 20
	ContainerLogs   = 1 << 20

	// ReceiveRate and TransmitRate are the traffic of the node and each pod, in bytes per second.
	ReceiveRate  = 123_456
	TransmitRate = 23_456
	// StallPercent is the CPU pressure of the node and each container.
	StallPercent = 1.25

	VolumeUsed     = 1 << 30
	VolumeCapacity = 10 << 30
)

// A Pod runs on a simulated node.
type Pod struct {
	Namespace, Name string
	Containers      []string
	Claim           string    // mounted as the volume "data"; may be empty
	Started         time.Time // zero means an hour before the kubelet started
}

// Volumes returns the volumes for the pod's spec: its claim, if it has one.
func (p *Pod) Volumes() []corev1.Volume {
	if p.Claim == "" {
		return nil
	}
	claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: p.Claim}
	return []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
}

func (p *Pod) started(node time.Time) time.Time {
	return cmp.Or(p.Started, node).Truncate(time.Millisecond)
}

// Config describes one kubelet. By default it is upstream's.
type Config struct {
	Name        string
	Pods        []Pod
	Certificate *tls.Certificate // see Authority.Issue
	Token       string           // the required bearer token, if any
	// Compact offers the compact form of /metrics/resource, as Holdfast's kubelet does.
	Compact bool
	// Filter sends only the series that the query parameter name[] lists, as upstream's kubelet does since
	// Kubernetes 1.37.
	Filter bool
}

// A Kubelet serves /metrics/resource and /stats/summary on a port of 127.0.0.1.
type Kubelet struct {
	cfg     Config
	started time.Time
	port    int
	server  *http.Server
	serving sync.WaitGroup

	workload                 atomic.Pointer[workload]
	certificate              atomic.Pointer[tls.Certificate]
	fault                    atomic.Pointer[http.HandlerFunc]
	clockShift, counterShift atomic.Int64
	scrapes, accepted, open  atomic.Int64
	summaries, sent          atomic.Int64
}

// A workload is an immutable set of pods.
type workload struct {
	pods     []Pod
	template func() *template
}

// Start starts a kubelet, which serves until Close.
func Start(ctx context.Context, cfg Config) (*Kubelet, error) {
	k := &Kubelet{cfg: cfg, started: time.Now().Add(-time.Hour).Truncate(time.Second)}
	k.SetCertificate(cfg.Certificate)
	k.SetFault(nil)
	k.SetPods(cfg.Pods)
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	k.port = listener.Addr().(*net.TCPAddr).Port
	k.server = &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { (*k.fault.Load())(w, r) }),
		TLSConfig: &tls.Config{
			ClientAuth:     tls.RequestClientCert,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return k.certificate.Load(), nil },
		},
		ErrorLog:  slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
		ConnState: k.countConnection,
	}
	k.serving.Go(func() { _ = k.server.ServeTLS(countingListener{listener, &k.sent}, "", "") }) // until Close
	return k, nil
}

func (k *Kubelet) countConnection(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		k.accepted.Add(1)
		k.open.Add(1)
	case http.StateClosed, http.StateHijacked:
		k.open.Add(-1)
	default:
	}
}

// Close stops the kubelet abruptly, like a crash. It is idempotent.
func (k *Kubelet) Close() {
	_ = k.server.Close() // only closes a loopback listener
	k.serving.Wait()
}

// SetPods replaces the pods. The caller must not modify them afterwards.
func (k *Kubelet) SetPods(pods []Pod) {
	k.workload.Store(&workload{pods, sync.OnceValue(func() *template { return newTemplate(seriesOf(pods, k.started)) })})
}

// SetCertificate replaces the certificate for new connections; nil fails their handshakes.
func (k *Kubelet) SetCertificate(c *tls.Certificate) { k.certificate.Store(c) }

// SetFault routes every request to fault instead of ServeHTTP. Passing nil clears the fault.
func (k *Kubelet) SetFault(fault http.HandlerFunc) {
	if fault == nil {
		fault = k.ServeHTTP
	}
	k.fault.Store(&fault)
}

// ShiftClock moves the node's clock, and not its counters.
func (k *Kubelet) ShiftClock(d time.Duration) { k.clockShift.Add(int64(d)) }

// ShiftCounters moves every CPU counter by what it gains in d.
func (k *Kubelet) ShiftCounters(d time.Duration) { k.counterShift.Add(int64(d)) }

// Scrapes returns the number of responses to /metrics/resource.
func (k *Kubelet) Scrapes() int { return int(k.scrapes.Load()) }

// Summaries returns the number of responses to /stats/summary.
func (k *Kubelet) Summaries() int { return int(k.summaries.Load()) }

// BytesSent returns the payload of all TCP connections.
func (k *Kubelet) BytesSent() int64 { return k.sent.Load() }

// Connections returns the number of accepted connections, and how many of them are still open.
func (k *Kubelet) Connections() (accepted, open int) {
	return int(k.accepted.Load()), int(k.open.Load())
}

// Target returns the kubelet's scrape target.
func (k *Kubelet) Target() store.Target {
	return store.Target{
		Name: k.cfg.Name, UID: types.UID("uid-" + k.cfg.Name), Created: k.started, Ready: true, Port: k.port,
		Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}},
		Capacity:  store.Capacity{CPU: CapacityCores * 1e9, Memory: CapacityMemory},
	}
}

// Node returns a ready Node for the kubelet. A server needs --kubelet-use-node-status-port.
func (k *Kubelet) Node() *corev1.Node {
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewQuantity(CapacityCores, resource.DecimalSI),
		corev1.ResourceMemory: *resource.NewQuantity(CapacityMemory, resource.BinarySI),
		corev1.ResourcePods:   resource.MustParse("110"),
	}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: k.cfg.Name, Labels: map[string]string{corev1.LabelHostname: k.cfg.Name}},
		Status: corev1.NodeStatus{
			Capacity: capacity, Allocatable: capacity, Addresses: k.Target().Addresses,
			Conditions:      []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: int32(k.port)}},
		},
	}
}

// An instant is a reading of the node's clock and how long its counters have run by then.
type instant struct {
	clock time.Time
	run   time.Duration
}

// A workspace holds the buffers for one response. Thousands of kubelets share a small pool.
type workspace struct {
	body []byte
	gzip *gzip.Writer
}

var workspaces = sync.Pool{New: func() any {
	compressor, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return &workspace{gzip: compressor}
}}

// ServeHTTP responds like a healthy kubelet.
func (k *Kubelet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if k.cfg.Token != "" && r.Header.Get("Authorization") != "Bearer "+k.cfg.Token {
		http.Error(w, "Unauthorized", http.StatusUnauthorized)
		return
	}
	now := time.Now().Truncate(time.Millisecond)
	at := instant{now.Add(time.Duration(k.clockShift.Load())), now.Sub(k.started) + time.Duration(k.counterShift.Load())}
	w.Header().Set("Date", at.clock.UTC().Format(http.TimeFormat))
	// Writes fail only if the client has disconnected.
	switch r.URL.Path {
	case "/metrics/resource":
		k.scrapes.Add(1)
		k.serveResource(w, r, at)
	case "/stats/summary":
		k.summaries.Add(1)
		// The Summary's times are whole seconds.
		fraction := at.clock.Sub(at.clock.Truncate(time.Second))
		at = instant{at.clock.Add(-fraction), at.run - fraction}
		w.Header().Set("Content-Type", "application/json")
		// Upstream's kubelet indents the Summary, as go-restful does by default, and never compresses it.
		body, _ := json.MarshalIndent(k.summary(at, r.FormValue("only_cpu_and_memory") != "true"), "", " ") // every value is encodable
		_, _ = w.Write(body)
	default:
		http.NotFound(w, r)
	}
}

func (k *Kubelet) serveResource(w http.ResponseWriter, r *http.Request, at instant) {
	space := workspaces.Get().(*workspace)
	defer workspaces.Put(space)
	if k.cfg.Compact && strings.Contains(r.Header.Get("Accept"), resourcemetrics.CompactType) {
		space.body = resourcemetrics.AppendCompact(space.body[:0], k.summary(at, true), nil, false)
		w.Header().Set("Content-Type", resourcemetrics.CompactType)
		w.Header().Set("Content-Length", strconv.Itoa(len(space.body)))
		_, _ = w.Write(space.body)
		return
	}
	var names []string
	if k.cfg.Filter {
		names = r.URL.Query()["name[]"]
	}
	space.body = k.workload.Load().template().render(space.body[:0], at, names)
	w.Header().Set("Content-Type", textType)
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		// A kubelet's encoder writes through a buffer of this size, and every write becomes a
		// chunk and a TLS record that the client pays for.
		for piece := range slices.Chunk(space.body, 4096) {
			_, _ = w.Write(piece)
		}
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	space.gzip.Reset(w)
	_, _ = space.gzip.Write(space.body)
	_ = space.gzip.Close()
}

// A countingListener adds up the bytes that its connections send.
type countingListener struct {
	net.Listener
	sent *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return countingConn{conn, l.sent}, nil
}

type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.sent.Add(int64(n))
	return n, err
}
