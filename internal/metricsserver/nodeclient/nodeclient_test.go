package nodeclient

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A fixture is a client and the kubelet of node edge-1.
type fixture struct {
	*kubeletsim.Kubelet
	t      *testing.T
	ca     *kubeletsim.Authority
	target store.Target
	client *Client
}

var fixturePods = []kubeletsim.Pod{
	{Namespace: "shop", Name: "web", Containers: []string{"proxy", "app"}},
	{Namespace: "shop", Name: "db", Containers: []string{"sql"}, Claim: "orders"},
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newFixture(t *testing.T, cfg Config) *fixture {
	f := &fixture{t: t, ca: kubeletsim.NewAuthority()}
	var err error
	f.Kubelet, err = kubeletsim.Start(t.Context(), kubeletsim.Config{
		Name: "edge-1", Token: "secret", Certificate: f.ca.Issue("127.0.0.1"), Pods: fixturePods,
	})
	check(t, err)
	t.Cleanup(f.Close)
	f.target = f.Target()
	f.restart(cfg)
	return f
}

// restart replaces the client.
func (f *fixture) restart(cfg Config) {
	cfg.REST = &rest.Config{BearerToken: "secret", TLSClientConfig: rest.TLSClientConfig{CAData: f.ca.PEM()}}
	cfg.UseNodeStatusPort, cfg.Log = true, slog.New(slog.DiscardHandler)
	client, err := New(cfg)
	check(f.t, err)
	f.t.Cleanup(func() { client.Disconnect("edge-1") })
	f.client = client
}

func (f *fixture) usage() *store.Report {
	f.t.Helper()
	var report store.Report
	check(f.t, f.client.Usage(f.t.Context(), new(f.target), func(r *store.Report) {
		report = *r
		report.Containers, report.Pods = slices.Clone(r.Containers), slices.Clone(r.Pods)
	}))
	return &report
}

func (f *fixture) fails(reason v1alpha1.Reason, words string) {
	f.t.Helper()
	err := f.client.Usage(f.t.Context(), new(f.target), func(*store.Report) { f.t.Error("got a report") })
	switch got, ok := errors.AsType[*v1alpha1.Failure](err); {
	case !ok:
		f.t.Fatalf("got %v, want a failure with the reason %s", err, reason)
	case got.Reason != reason:
		f.t.Fatalf("got %s: %v; want the reason %s", got.Reason, err, reason)
	case got.Remedy == "":
		f.t.Fatalf("the failure has no remedy: %v", err)
	case !strings.Contains(got.Error(), words):
		f.t.Fatalf("got %v, want a message with %q", err, words)
	}
}

func (f *fixture) checkReport(r *store.Report) {
	f.t.Helper()
	var names []string
	for _, c := range r.Containers {
		names = append(names, c.Namespace+"/"+c.Pod+"/"+c.Name)
		cores := float64(c.CPU) / float64(c.Time-c.Start) / 1e6
		if !cmp.Equal(cores, kubeletsim.ContainerCores, cmpopts.EquateApprox(1e-6, 0)) {
			f.t.Errorf("%s/%s: got %v cores, want %v", c.Pod, c.Name, cores, kubeletsim.ContainerCores)
		}
		if c.Memory != kubeletsim.ContainerMemory {
			f.t.Errorf("%s/%s: memory: got %v, want %v", c.Pod, c.Name, c.Memory, kubeletsim.ContainerMemory)
		}
		if c.Swap != kubeletsim.ContainerSwap {
			f.t.Errorf("%s/%s: swap: got %v, want %v", c.Pod, c.Name, c.Swap, kubeletsim.ContainerSwap)
		}
	}
	if got, want := strings.Join(names, " "), "shop/db/sql shop/web/app shop/web/proxy"; got != want {
		f.t.Errorf("containers %q, want %q", got, want)
	}
	if r.Node.CPU == 0 {
		f.t.Error("the node has no CPU time")
	}
	if r.Node.Memory != kubeletsim.NodeMemory {
		f.t.Errorf("the node's memory: got %v, want %v", r.Node.Memory, kubeletsim.NodeMemory)
	}
	if r.Node.Swap != kubeletsim.NodeSwap {
		f.t.Errorf("the node's swap: got %v, want %v", r.Node.Swap, kubeletsim.NodeSwap)
	}
	if r.Clock.IsZero() {
		f.t.Error("the report has no time of the node's clock")
	}
	if r.Requested.IsZero() {
		f.t.Error("the report has no time of its request")
	}
	if r.Warning != nil {
		f.t.Errorf("warning: got %+v, want none", r.Warning)
	}
}

func TestUsage(t *testing.T) {
	for _, compressed := range []bool{false, true} {
		f := newFixture(t, Config{Gzip: compressed})
		f.SetFault(func(w http.ResponseWriter, r *http.Request) {
			if got := r.Header.Get("Accept-Encoding"); (got == "gzip") != compressed {
				t.Errorf("Accept-Encoding: %q", got)
			}
			f.ServeHTTP(w, r)
		})
		for range 3 {
			f.checkReport(f.usage())
		}
		if accepted, _ := f.Connections(); accepted != 1 {
			t.Errorf("%d connections for three scrapes", accepted)
		}
		// A dead idle connection must not fail a scrape.
		f.client.kubelets["edge-1"].conn.close()
		f.checkReport(f.usage())
	}
}

func TestOnlyUsedSeriesAreRequested(t *testing.T) {
	f := newFixture(t, Config{})
	filtering, err := kubeletsim.Start(t.Context(), kubeletsim.Config{Pods: fixturePods, Filter: true})
	check(t, err)
	defer filtering.Close()
	f.SetFault(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		filtering.ServeHTTP(response, r)
		if body := response.Body.String(); strings.Contains(body, "pod_cpu") || strings.Contains(body, "swap_limit") {
			t.Errorf("the response has unused series:\n%s", body)
		}
		filtering.ServeHTTP(w, r)
	})
	report := f.usage()
	f.checkReport(report)
	if !strings.HasSuffix(report.URL, resourcePath) {
		t.Errorf("got the URL %s, want no query", report.URL)
	}

	f.SetFault(func(w http.ResponseWriter, r *http.Request) {
		if slices.Contains(r.URL.Query()["name[]"], "resource_scrape_error") {
			fmt.Fprintln(w, "resource_scrape_error 1")
		}
	})
	f.fails(v1alpha1.EmptyBody, "could not collect")
}

func TestSummaryFallback(t *testing.T) {
	f := newFixture(t, Config{})
	var missed atomic.Int32
	f.SetFault(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI != "/stats/summary?only_cpu_and_memory=true" {
			missed.Add(1)
			r.URL.Path = "/nothing"
		}
		f.ServeHTTP(w, r)
	})
	f.checkReport(f.usage())
	f.checkReport(f.usage())
	if missed.Load() != 1 {
		t.Errorf("requested the missing endpoint %d times", missed.Load())
	}
}

func TestPathAnnotation(t *testing.T) {
	f := newFixture(t, Config{})
	f.SetFault(http.StripPrefix("/nodes/edge-1", f.Kubelet).ServeHTTP)
	f.target.Path = "/nodes/edge-1/metrics/resource"
	f.checkReport(f.usage())
	f.target.Path = "@example.com/ HTTP/1.1\r\nX: y"
	f.fails(v1alpha1.NotFound, "https://127.0.0.1:")
	f.SetFault(kubeletsim.Answer(http.StatusForbidden, ""))
	f.fails(v1alpha1.Forbidden, "do not grant nodes/proxy")
}

func TestDisk(t *testing.T) {
	f := newFixture(t, Config{})
	got, _, err := f.client.Summary(t.Context(), &f.target)
	check(t, err)
	fs := store.Filesystem{UsedBytes: 1 << 30, CapacityBytes: 10 << 30, AvailableBytes: 9 << 30, InodesUsed: 100, Inodes: 1000, InodesFree: 900}
	container := func(name string) store.ContainerDisk { return store.ContainerDisk{Name: name, EphemeralBytes: 4 << 20} }
	want := &store.Disk{Node: fs, Pods: []store.PodDisk{
		{
			Namespace: "shop", Name: "db", EphemeralBytes: 4 << 20, Containers: []store.ContainerDisk{container("sql")},
			Volumes: []store.Volume{{Name: "data", Claim: "orders", Filesystem: fs}},
		},
		{Namespace: "shop", Name: "web", EphemeralBytes: 8 << 20, Containers: []store.ContainerDisk{container("app"), container("proxy")}},
	}}
	if got.Pods[0].EphemeralTime == 0 {
		t.Error("the time of the ephemeral storage is missing")
	}
	if diff := cmp.Diff(got, want, cmpopts.IgnoreTypes(time.Time{}), cmpopts.IgnoreFields(store.PodDisk{}, "EphemeralTime")); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
	f.SetFault(kubeletsim.Answer(http.StatusForbidden, ""))
	if _, _, err := f.client.Summary(t.Context(), &f.target); !strings.Contains(fmt.Sprint(err), "resources: [nodes/stats], verbs: [get]") {
		t.Errorf("the missing rule is not named: %v", err)
	}
}

func TestInvalidResponses(t *testing.T) {
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }))
	defer elsewhere.Close()
	for name, test := range map[string]struct {
		fault  http.HandlerFunc
		reason v1alpha1.Reason
		words  string
	}{
		"401":          {kubeletsim.Answer(401, "Unauthorized"), v1alpha1.Unauthorized, "webhook"},
		"stale token":  {kubeletsim.Answer(401, "Unauthorized"), v1alpha1.Unauthorized, "delete the metrics server's pod"},
		"403":          {kubeletsim.Answer(403, "no"), v1alpha1.Forbidden, "[nodes/metrics]"},
		"404":          {http.NotFound, v1alpha1.NotFound, "404"},
		"500":          {kubeletsim.Answer(500, "a\x1b[2J\nb"), v1alpha1.KubeletError, "a [2J b"},
		"redirect":     {http.RedirectHandler(elsewhere.URL, http.StatusTemporaryRedirect).ServeHTTP, v1alpha1.Redirected, "307"},
		"scrape error": {kubeletsim.Answer(200, "resource_scrape_error 1\n"), v1alpha1.EmptyBody, "could not collect"},
		"no metrics":   {kubeletsim.Answer(200, "<html>"), v1alpha1.BrokenBody, "line 1"},
		"long line":    {kubeletsim.Answer(200, strings.Repeat("x", 1<<16)), v1alpha1.BrokenBody, "longer than"},
		"endless":      {kubeletsim.Endless, v1alpha1.BodyTooLarge, "--kubelet-max-response-bytes"},
		"2 GiB":        {kubeletsim.Huge, v1alpha1.BodyTooLarge, ""},
		"gzip bomb":    {kubeletsim.Bomb, v1alpha1.BodyTooLarge, ""},
		"hang-up":      {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, v1alpha1.Unreachable, "no response"},
		"huge header": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X", strings.Repeat("x", 1<<17))
		}, v1alpha1.BodyTooLarge, "header is larger than 64 KiB"},
		"cut off": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			fmt.Fprint(w, "node_memory_working_set_bytes 12")
		}, v1alpha1.BrokenBody, "unexpected EOF"},
		"too many containers": {func(w http.ResponseWriter, _ *http.Request) {
			for i := range maxItems + 1 {
				fmt.Fprintf(w, "container_swap_usage_bytes{container=\"c\",namespace=\"n\",pod=\"%d\"} 1\n", i)
			}
		}, v1alpha1.BodyTooLarge, "more than 10000"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{MaxBodyBytes: 1 << 20})
			f.usage()
			f.SetFault(test.fault)
			f.fails(test.reason, test.words)
			f.SetFault(nil)
			f.checkReport(f.usage())
		})
	}
}

func TestResponseWithoutSeries(t *testing.T) {
	f := newFixture(t, Config{})
	for _, body := range []string{"", "# TYPE scrape_error gauge\nscrape_error 0\n"} {
		f.SetFault(kubeletsim.Answer(http.StatusOK, body))
		if report := f.usage(); !report.IsEmpty() || report.Warning != nil {
			t.Errorf("%q: got %+v, want an empty report", body, report)
		}
	}
}

func TestLimitThatIsMeantAsNone(t *testing.T) {
	f := newFixture(t, Config{MaxBodyBytes: math.MaxInt64})
	f.SetFault(kubeletsim.Answer(200, strings.Repeat("node_memory_working_set_bytes 1\n", 10_000)))
	f.usage()
}

func TestSlowResponses(t *testing.T) {
	f := newFixture(t, Config{})
	for name, fault := range map[string]http.HandlerFunc{"hang": kubeletsim.Hang, "one byte a second": kubeletsim.Trickle} {
		f.SetFault(nil)
		f.usage()
		f.SetFault(fault)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		if err := f.client.Usage(ctx, &f.target, nil); reasonOf(err) != v1alpha1.Timeout {
			t.Errorf("%s: %v", name, err)
		}
		cancel()
	}
}

func TestAddresses(t *testing.T) {
	f := newFixture(t, Config{})
	var dialed []string
	dial := f.client.dial
	f.client.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		host, _, _ := net.SplitHostPort(address)
		switch dialed = append(dialed, host); host {
		case "edge-1":
			return nil, &net.DNSError{Err: "no such host"}
		case "2001:db8::1":
			return nil, &net.OpError{Op: "dial", Err: syscall.ENETUNREACH}
		case "192.0.2.1":
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		return dial(ctx, network, address)
	}
	add := func(kind corev1.NodeAddressType, address string) {
		f.target.Addresses = append(f.target.Addresses, corev1.NodeAddress{Type: kind, Address: address})
	}
	f.target.Addresses = nil
	f.fails(v1alpha1.NoAddress, "InternalIP")
	add(corev1.NodeHostName, "edge-1")
	f.fails(v1alpha1.NameUnresolved, "no such host")
	add(corev1.NodeInternalIP, "2001:db8::1")
	f.fails(v1alpha1.Unreachable, "[2001:db8::1]")
	add(corev1.NodeExternalIP, "192.0.2.1")
	f.fails(v1alpha1.ConnectionRefused, "192.0.2.1")
	add(corev1.NodeInternalIP, "127.0.0.1")
	dialed = nil
	f.usage()
	f.client.kubelets["edge-1"].disconnect()
	f.usage()
	if got, want := strings.Join(dialed, " "), "edge-1 2001:db8::1 127.0.0.1 127.0.0.1"; got != want {
		t.Errorf("dialed %s, want %s", got, want)
	}

	f.target.Addresses = nil
	f.restart(Config{LocalNode: "edge-1"})
	f.usage()
}

func TestSilentAddressLeavesTimeForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dialed []string
		start := time.Now()
		c, err := New(Config{PlainHTTP: true, REST: &rest.Config{Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
			dialed = append(dialed, fmt.Sprint(address, " at ", time.Since(start)))
			<-ctx.Done()
			return nil, ctx.Err()
		}}})
		check(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err = c.Usage(ctx, &store.Target{Name: "n", Port: 1, Addresses: []corev1.NodeAddress{{Type: "Hostname", Address: "a"}, {Type: "Hostname", Address: "b"}}}, nil)
		if got, want := strings.Join(dialed, ", "), "a:10250 at 0s, b:10250 at 5s"; got != want || reasonOf(err) != v1alpha1.Timeout {
			t.Errorf("dialed %s, want %s; %v", got, want, err)
		}
	})
}

func TestPlainHTTPHasNoCredentials(t *testing.T) {
	f := newFixture(t, Config{PlainHTTP: true})
	plain := httptest.NewServer(f.Kubelet)
	defer plain.Close()
	f.target.Port = plain.Listener.Addr().(*net.TCPAddr).Port
	f.fails(v1alpha1.Unauthorized, "http://")
}
