package manifesturl

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var parser = manifest.New()

func pod(name, image string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec:\n  containers:\n  - name: c\n    image: %q\n", name, image)
}

func podJSON(name, image string) string {
	return fmt.Sprintf(`{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q},"spec":{"containers":[{"name":"c","image":%q}]}}`, name, image)
}

const emptyPods = "apiVersion: v1\nkind: PodList\nitems: []\n"

var twoPods = pod("a", "1") + "---\n" + pod("b", "1")

// A site is a server with a replaceable handler.
type site struct {
	*httptest.Server
	handler  atomic.Pointer[http.HandlerFunc]
	requests atomic.Int32 // requests received
}

func newSite(t *testing.T, start func(http.Handler) *httptest.Server) *site {
	t.Helper()
	s := &site{}
	s.serve(text(""))
	s.Server = start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		(*s.handler.Load())(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *site) serve(h http.HandlerFunc) { s.handler.Store(&h) }

func text(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(body)) }
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// raw writes these bytes and closes the connection.
func raw(reply string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			panic(err)
		}
		_, _ = conn.Write([]byte(reply))
		_ = conn.Close()
	}
}

// A follower is a running URL and the sets that it publishes.
type follower struct {
	t    *testing.T
	url  *URL
	stop func()

	mu   sync.Mutex
	sets []Set
	news chan struct{}
}

// follow polls every few milliseconds.
func follow(t *testing.T, source Source, change ...func(*Config)) *follower {
	t.Helper()
	if source.Period.Duration == 0 {
		source.Period = metav1.Duration{Duration: 2 * time.Millisecond}
	}
	f := &follower{t: t, news: make(chan struct{}, 1)}
	cfg := Config{
		Source: source, Node: "n1", Parser: parser, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Publish: func(_ context.Context, s Set) {
			f.mu.Lock()
			f.sets = append(f.sets, s)
			f.mu.Unlock()
			select {
			case f.news <- struct{}{}:
			default:
			}
		},
	}
	for _, c := range change {
		c(&cfg)
	}
	url, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	f.url = url
	f.stop = testkit.Run(t, url.Run)
	return f
}

func withState(file string) func(*Config) { return func(c *Config) { c.StateFile = file } }

// say formats a set: "a=1 b=2* !Syntax" is pod a with image 1, pod b kept, and a problem.
func say(s Set) string {
	var words []string
	for _, d := range s.Documents {
		image, _, _ := strings.Cut(string(d.Written)[strings.Index(string(d.Written), `"image":"`)+9:], `"`)
		word := d.Key.Name + "=" + image
		for _, k := range s.Kept {
			if k == d.Key {
				word += "*"
			}
		}
		words = append(words, word)
	}
	for _, f := range s.Problems {
		words = append(words, "!"+f.Reason)
	}
	if !s.Known {
		words = append(words, "?")
	}
	return strings.Join(words, " ")
}

// want waits until the last set matches.
func (f *follower) want(want string) Set {
	f.t.Helper()
	for {
		f.mu.Lock()
		var last Set
		got := "nothing"
		if n := len(f.sets); n > 0 {
			last = f.sets[n-1]
			got = say(last)
		}
		f.mu.Unlock()
		if got == want {
			return last
		}
		select {
		case <-f.news:
		case <-time.After(time.Minute):
			f.t.Fatalf("got  %s\nwant %s\n%v", got, want, last.Problems)
		}
	}
}

// lost describes a published set that lacks one of the documents.
func (f *follower) lost(names ...string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sets {
		for _, name := range names {
			if !strings.Contains(" "+say(s), " "+name+"=") {
				return say(s)
			}
		}
	}
	return ""
}

// bad returns responses that must remove nothing, each with a substring of its problem.
func bad() map[string]struct {
	handler http.HandlerFunc
	want    string
} {
	type reply = struct {
		handler http.HandlerFunc
		want    string
	}
	head := "HTTP/1.1 200 OK\r\nContent-Type: application/yaml\r\n"
	return map[string]reply{
		"no bytes":                      {text(""), "the response is empty"},
		"white space":                   {text(" \n\t\n"), "the response is empty"},
		"comments":                      {text("# nothing\n---\n# here\n"), "the response contains no pods"},
		"shorter than its length":       {raw(head + "Content-Length: 400\r\n\r\n" + pod("a", "1")), "the response is truncated"},
		"a chunk missing":               {raw(head + "Transfer-Encoding: chunked\r\n\r\n5\r\nkind:\r\n"), "the response is truncated"},
		"YAML without a length":         {raw("HTTP/1.0 200 OK\r\n\r\n" + pod("a", "1")), "the response has no length"},
		"no response":                   {raw(""), "EOF"},
		"no HTTP, at length":            {raw(strings.Repeat("x", 3000) + "\r\n"), "..."},
		"no HTTP":                       {raw("220 mail.example ESMTP\r\n"), "malformed HTTP"},
		"YAML cut inside a pod":         {text(twoPods[:len(twoPods)-30]), "default/b"},
		"YAML cut inside a word":        {text(twoPods[:len(twoPods)-3]), "the file is cut off"},
		"YAML cut after a key":          {text(pod("a", "1") + "---\napiVersion: v1\nkind: Pod\nmetadata:\n"), "metadata.name"},
		"YAML cut after another name":   {text(pod("a", "1") + "---\napiVersion: v1\nkind: Pod\nmetadata:\n  name: bb"), "default/bb"},
		"JSON cut":                      {text(`{"apiVersion":"v1","kind":"PodList","items":[` + podJSON("a", "1") + `,{"apiV`), "JSON"},
		"garbage":                       {text("\x00\x01\x02 \xff"), "not valid UTF-8"},
		"control characters":            {text("\x01\x02 \x03"), "YAML"},
		"text":                          {text("it works!"), "expected an object"},
		"a web page":                    {text("<!DOCTYPE html><html><body>please log in</body></html>"), "a web page"},
		"a status":                      {text(`{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","code":404}`), "Status"},
		"an empty list of other things": {text("apiVersion: v1\nkind: ConfigMapList\nitems: []\n"), "the response contains no pods"},
		"a list without items":          {text("apiVersion: v1\nkind: List\n"), "items"},
		"a list of null":                {text("apiVersion: v1\nkind: List\nitems:\n"), "items"},
		"only another kind":             {text("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n"), "pods only"},
		"unsolicited 304": {func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-None-Match") != "" {
				http.Error(w, "a conditional request, though nothing had an ETag", http.StatusBadRequest)
				return
			}
			w.WriteHeader(http.StatusNotModified)
		}, "304"},
		"204":               {status(http.StatusNoContent), "204"},
		"206":               {status(http.StatusPartialContent), "206"},
		"401":               {status(http.StatusUnauthorized), "401 Unauthorized; check headers"},
		"404":               {status(http.StatusNotFound), "404"},
		"500":               {status(http.StatusInternalServerError), "500"},
		"503":               {status(http.StatusServiceUnavailable), "503"},
		"a redirect round":  {func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/", http.StatusFound) }, "more than 9 redirects"},
		"a redirect to nil": {status(http.StatusFound), "without a valid Location"},
		"too large":         {text("# " + strings.Repeat("x", 5000) + "\n" + twoPods), "larger than 4096 bytes"},
		"too large packed":  {packed("# "+strings.Repeat("x", 5000)+"\n"+twoPods, 0), "larger than 4096 bytes"},
		"packed and cut":    {packed(twoPods, 10), "truncated"},
		"too slow":          {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, "the request timed out"},
		"too slow halfway": {func(w http.ResponseWriter, r *http.Request) {
			_, _ = w.Write([]byte(pod("a", "1")))
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}, "the request timed out"},
	}
}

// TestNothingRemoves checks that no bad response removes a pod, also when it is repeated and across
// a restart.
func TestNothingRemoves(t *testing.T) {
	for name, test := range bad() {
		for _, restart := range []bool{false, true} {
			t.Run(name+map[bool]string{true: ", restart"}[restart], func(t *testing.T) {
				t.Parallel()
				s := newSite(t, httptest.NewServer)
				file := filepath.Join(t.TempDir(), "state.json")
				source := Source{URL: s.URL, MaxBytes: bytesOf(4096), Timeout: metav1.Duration{Duration: time.Second}}
				s.serve(text(twoPods))
				f := follow(t, source, withState(file), withChecks)
				f.want("a=1 b=1")
				s.serve(test.handler)
				f.invalid(test.want)
				if restart {
					f.stop()
					f = follow(t, source, withState(file), withChecks)
					f.invalid(test.want)
				}
				switch got := f.url.State(); {
				case got.Failed == "":
					t.Errorf("the state has no failure: %+v", got)
				case got.LastGood.IsZero():
					t.Errorf("LastGood is not set: %+v", got)
				case got.Restored != (restart && got.Problems[0].Line == 0):
					t.Errorf("Restored is %t, want true only for a problem without a line after a restart: %+v", got.Restored, got)
				}
				s.serve(text(twoPods))
				f.want("a=1 b=1")
				if set := f.lost("a", "b"); set != "" {
					t.Errorf("published %q", set)
				}
				switch got := f.url.State(); {
				case got.Failed != "":
					t.Errorf("Failed: got %q, want none", got.Failed)
				case got.Restored:
					t.Error("the state still counts as restored")
				case len(got.Problems) != 0:
					t.Errorf("got the problems %v, want none", got.Problems)
				}
			})
		}
	}
}

// invalid waits for a set with a problem that contains want.
func (f *follower) invalid(want string) {
	f.t.Helper()
	for {
		f.mu.Lock()
		var last Set
		if n := len(f.sets); n > 0 {
			last = f.sets[n-1]
		}
		f.mu.Unlock()
		for _, problem := range last.Problems {
			if strings.Contains(problem.String(), want) && !problem.Since.IsZero() && strings.HasPrefix(problem.File, f.url.address) {
				return
			}
		}
		select {
		case <-f.news:
		case <-time.After(time.Minute):
			f.t.Fatalf("no problem %q in %v", want, last.Problems)
		}
	}
}

// TestResponses checks the responses that change the set.
func TestResponses(t *testing.T) {
	list := func(items ...string) string {
		return `{"apiVersion":"v1","kind":"List","items":[` + strings.Join(items, ",") + `]}`
	}
	for name, test := range map[string]struct{ reply, want string }{
		"one pod":              {pod("a", "2"), "a=2"},
		"one pod in JSON":      {podJSON("a", "2"), "a=2"},
		"a list":               {list(podJSON("a", "2"), podJSON("c", "1")), "a=2 c=1"},
		"a list of pods":       {strings.TrimSuffix(emptyPods, " []\n") + "\n- metadata: {name: a}\n  spec: {containers: [{name: c, image: '2'}]}\n", "a=2"},
		"several documents":    {twoPods + "---\n" + pod("c", "1"), "a=1 b=1 c=1"},
		"an empty list":        {list(), ""},
		"an empty list, YAML":  {emptyPods, ""},
		"one bad":              {list(podJSON("a", ""), podJSON("c", "1")), "a=1* c=1 !Invalid"},
		"one bad and new":      {list(podJSON("x", ""), podJSON("a", "1")), "a=1 !Invalid"},
		"one of another kind":  {list(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m"}}`, podJSON("a", "1")), "a=1 !Refused"},
		"one that has no name": {list(`{"apiVersion":"v1","kind":"Pod","metadata":{}}`, podJSON("a", "1")), "a=1 b=1* !Invalid"},
		"an unsupported kind":  {list(`{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"d"}}`, podJSON("a", "1")), "a=1 !UnsupportedKind"},
		"a name twice":         {list(podJSON("a", "2"), podJSON("a", "3")), "a=2 !Duplicate"},
		"a name twice, active": {list(podJSON("a", "2"), podJSON("a", "1")), "a=1 !Duplicate"},
		"a bad one last":       {pod("a", "1") + "---\n" + pod("c", ""), "a=1 b=1* !Invalid"},
		"a bad one first":      {pod("c", "") + "---\n" + pod("a", "1"), "a=1 !Invalid"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, httptest.NewServer)
			s.serve(text(twoPods))
			f := follow(t, Source{URL: s.URL}, withChecks)
			f.want("a=1 b=1")
			s.serve(text(test.reply))
			f.want(test.want)
			s.serve(text(twoPods))
			f.want("a=1 b=1")
		})
	}
}

// withChecks rejects kinds other than Pod, as the node does.
func withChecks(c *Config) {
	c.Check = func(d manifest.Document) []manifest.Problem {
		if d.Key.Kind == "Pod" {
			return nil
		}
		return []manifest.Problem{d.Problem(manifest.ReasonRejected, "kind", "pods only", "")}
	}
}

// TestNeverResponded checks that the set is unknown until the first valid response.
func TestNeverResponded(t *testing.T) {
	s := newSite(t, httptest.NewServer)
	s.serve(status(http.StatusBadGateway))
	file := filepath.Join(t.TempDir(), "state.json")
	f := follow(t, Source{URL: s.URL + "/pods?token=secret"}, withState(file))
	set := f.want("!Unreadable ?")
	if got, want := set.Problems[0].String(), s.URL+"/pods: has never responded: the server returned 502 Bad Gateway; keeping the last valid version"; got != want {
		t.Errorf("problem:\ngot  %s\nwant %s", got, want)
	}
	s.serve(text("nonsense"))
	f.want("!Syntax ?")
	if _, err := os.Stat(file); err == nil {
		t.Error("a state file, though nothing is known")
	}
	s.serve(text(emptyPods))
	f.want("")
	f.stop()
	s.Close()
	// An empty set is also known after a restart.
	f = follow(t, Source{URL: s.URL + "/pods?token=secret"}, withState(file))
	f.want("!Unreadable")
}

// TestPartlyValidFirstResponse checks that an invalid pod affects only itself in the first response
// too.
func TestPartlyValidFirstResponse(t *testing.T) {
	s := newSite(t, httptest.NewServer)
	s.serve(text(pod("a", "1") + "---\n" + pod("b", "")))
	follow(t, Source{URL: s.URL}).want("a=1 !Invalid")
}

func TestRestart(t *testing.T) {
	s := newSite(t, httptest.NewServer)
	s.serve(text(twoPods))
	file := filepath.Join(t.TempDir(), "state.json")
	f := follow(t, Source{URL: s.URL}, withState(file))
	f.want("a=1 b=1")
	f.stop()
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("state file: %v, %v", info, err)
	}
	s.Close() // no network
	f = follow(t, Source{URL: s.URL}, withState(file))
	f.want("a=1* b=1* !Unreadable")
	switch got := f.url.State(); {
	case !got.Restored:
		t.Errorf("the state does not count as restored: %+v", got)
	case got.Failed == "":
		t.Errorf("the state has no failure: %+v", got)
	case got.LastGood.IsZero():
		t.Errorf("LastGood is not set: %+v", got)
	case got.Address != s.URL:
		t.Errorf("address: got %q, want %q", got.Address, s.URL)
	}
	f.stop()
	switch got, err := Saved(file, parser); {
	case err != nil:
		t.Errorf("saved state: %v", err)
	case len(got.Documents) != 2:
		t.Errorf("saved state: documents: got %v, want 2", len(got.Documents))
	case got.Address != s.URL:
		t.Errorf("saved state: address: got %q, want %q", got.Address, s.URL)
	case got.LastGood.IsZero():
		t.Error("saved state: LastGood is not set")
	case !got.Known:
		t.Error("saved state: Known is not set")
	}
	if got, err := Saved(file+".none", parser); err != nil || got.Known {
		t.Errorf("nothing saved: %+v, %v", got, err)
	}

	// A pod removed while the agent was stopped is never published.
	other := newSite(t, httptest.NewServer)
	other.serve(text(pod("b", "1")))
	f = follow(t, Source{URL: other.URL}, withState(file))
	f.want("b=1")
	if n := len(f.sets); n != 1 {
		t.Errorf("%d sets", n)
	}
}

// After a change of URL, the pods keep the old address as their File, and so their UID, until the
// new URL responds.
func TestAnotherURL(t *testing.T) {
	s := newSite(t, httptest.NewServer)
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", "v1")
		_, _ = w.Write([]byte(pod("a", "1")))
	})
	file := filepath.Join(t.TempDir(), "state.json")
	f := follow(t, Source{URL: s.URL + "/old"}, withState(file))
	f.want("a=1")
	f.stop()
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("If-None-Match") != "" {
			t.Error("asked the other URL for changes since a response of this one")
		}
		w.WriteHeader(http.StatusNotFound)
	})
	f = follow(t, Source{URL: s.URL + "/new"}, withState(file))
	if got, want := f.want("a=1* !Unreadable").Documents[0].File, s.URL+"/old"; got != want {
		t.Errorf("file: got %s, want %s", got, want)
	}
	s.serve(text(pod("a", "1")))
	if got, want := f.want("a=1").Documents[0].File, s.URL+"/new"; got != want {
		t.Errorf("file: got %s, want %s", got, want)
	}
}

func TestStateFileErrors(t *testing.T) {
	for name, content := range map[string]string{
		"damaged":        "{",
		"no version":     "{}",
		"no pod":         `{"version":1,"documents":[{"file":"u","line":1,"written":{"kind":"Pod"}}]}`,
		"a wrong number": `{"version":1,"documents":[{"file":"u","line":1,"written":{"apiVersion":"v1","kind":"Pod","metadata":{"name":7}}}]}`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, httptest.NewServer)
			s.serve(status(500))
			file := filepath.Join(t.TempDir(), "state.json")
			testkit.Must(t, os.WriteFile(file, []byte(content), 0o600))
			if _, err := Saved(file, parser); err == nil {
				t.Error("Saved: no error")
			}
			f := follow(t, Source{URL: s.URL}, withState(file))
			f.want("!Unreadable ?")
			s.serve(text(twoPods))
			f.want("a=1 b=1")
		})
	}
}

func TestNewerStateFileIsLeftAlone(t *testing.T) {
	file := filepath.Join(t.TempDir(), "state.json")
	content := `{"version":2,"documents":"of another kind"}`
	testkit.Must(t, os.WriteFile(file, []byte(`{"version":2}`), 0o600))
	u, err := New(Config{Source: Source{URL: "http://localhost:1"}, StateFile: file, Parser: parser, Log: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	if err := u.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "newer Holdfast") {
		t.Errorf("got %v", err)
	}
	testkit.Must(t, os.WriteFile(file, []byte(content), 0o600))
	if err := u.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "newer Holdfast") {
		t.Errorf("got %v", err)
	}
	if got, _ := os.ReadFile(file); string(got) != content {
		t.Errorf("the file is now %s", got)
	}
}

func TestMetrics(t *testing.T) {
	s := newSite(t, httptest.NewServer)
	s.serve(text(twoPods))
	reg := prometheus.NewRegistry()
	f := follow(t, Source{URL: s.URL}, func(c *Config) { c.Metrics = reg })
	f.want("a=1 b=1")
	s.serve(status(500))
	f.want("a=1* b=1* !Unreadable")
	f.stop()
	want := `# HELP holdfast_manifest_url_documents Number of active documents from the manifest URL.
# TYPE holdfast_manifest_url_documents gauge
holdfast_manifest_url_documents 2
# HELP holdfast_manifest_url_documents_kept Number of active documents that the last response of the manifest URL did not provide in valid form.
# TYPE holdfast_manifest_url_documents_kept gauge
holdfast_manifest_url_documents_kept 2
# HELP holdfast_manifest_url_errors Number of problems of the manifest URL, by reason.
# TYPE holdfast_manifest_url_errors gauge
holdfast_manifest_url_errors{reason="Unreadable"} 1
`
	if err := testutil.GatherAndCompare(reg, strings.NewReader(want), "holdfast_manifest_url_documents", "holdfast_manifest_url_documents_kept", "holdfast_manifest_url_errors"); err != nil {
		t.Error(err)
	}
	for _, result := range []string{"answered", "failed"} {
		if testutil.ToFloat64(f.url.metrics.requests.WithLabelValues(result)) == 0 {
			t.Errorf("no request %s", result)
		}
	}
	if testutil.ToFloat64(f.url.metrics.lastResponse) == 0 {
		t.Error("no time of the last response")
	}
}

// A problem is logged once when it appears and once when it is resolved.
func TestLogOnce(t *testing.T) {
	s := newSite(t, httptest.NewServer)
	s.serve(text(twoPods))
	var log lines
	f := follow(t, Source{URL: s.URL}, func(c *Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	f.want("a=1 b=1")
	s.serve(raw("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc"))
	f.want("a=1* b=1* !Unreadable")
	for requests := s.requests.Load(); s.requests.Load() < requests+5; {
		time.Sleep(time.Millisecond)
	}
	s.serve(text(twoPods))
	f.want("a=1 b=1")
	f.stop()
	if got := log.String(); strings.Count(got, "response; keeping the last valid version") != 1 || strings.Count(got, "problem resolved") != 1 {
		t.Errorf("log:\n%s", got)
	}
}

type lines struct {
	mu sync.Mutex
	strings.Builder
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Builder.Write(p)
}
