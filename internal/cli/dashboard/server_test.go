package dashboard

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A site is the URL of a running dashboard.
type site string

func start(t *testing.T, api *clustersim.API) site {
	t.Helper()
	upstream := httptest.NewServer(api)
	t.Cleanup(upstream.Close)
	s, err := New(Config{API: &rest.Config{Host: upstream.URL}})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context(), l) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return site(s.URL(l))
}

// open sends a GET request, with headers given as names and values.
func (s site) open(t *testing.T, path string, headers ...string) *http.Response {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, string(s)+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	request.Host = request.Header.Get("Host")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

func (s site) markup(t *testing.T, path string) string {
	t.Helper()
	response := s.open(t, path)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s: %s: %v", path, response.Status, body, err)
	}
	return string(body)
}

var tag = regexp.MustCompile(`<[^>]*>`)

func textOf(markup string) string {
	return strings.Join(strings.Fields(html.UnescapeString(tag.ReplaceAllString(markup, " "))), " ")
}

// shows checks that a page has the texts, in that order.
func (s site) shows(t *testing.T, path string, texts ...string) {
	t.Helper()
	page := textOf(s.markup(t, path))
	rest := page
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("/%s lacks %q, or has it too early:\n%s", path, text, page)
		}
	}
}

// hides checks that a page has none of the texts, not even in its markup.
func (s site) hides(t *testing.T, path string, texts ...string) {
	t.Helper()
	markup := s.markup(t, path)
	for _, text := range texts {
		if strings.Contains(markup, text) {
			t.Errorf("/%s has %q:\n%s", path, text, textOf(markup))
		}
	}
}

// nextEvent decodes the data of a stream's next event, and reports whether there was one.
func nextEvent(t *testing.T, stream *bufio.Reader, into any) bool {
	t.Helper()
	for {
		line, err := stream.ReadString('\n')
		if err != nil {
			return false
		}
		if data, ok := strings.CutPrefix(line, "data: "); ok {
			if err := json.Unmarshal([]byte(data), into); err != nil {
				t.Fatal(err)
			}
			return true
		}
	}
}

// setReport makes api that of a standalone node with a report.
func setReport(api *clustersim.API, r control.Report) { setStatus(api, statusapi.Status{Report: r}) }

func setStatus(api *clustersim.API, status statusapi.Status) {
	status.Version = "test"
	status.Ready = true
	api.Set("status", status)
}

func forbidden() error {
	return apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no role"))
}

func TestGuard(t *testing.T) {
	t.Parallel()
	s := start(t, clustersim.New())
	origin, _, _ := strings.Cut(strings.TrimPrefix(string(s), "http://"), "/")
	for name, tc := range map[string]struct {
		url, host string
		want      int
	}{
		"the printed address":    {string(s), "", http.StatusOK},
		"without the last slash": {strings.TrimSuffix(string(s), "/"), "", http.StatusOK},
		"through a tunnel":       {string(s), "localhost:9", http.StatusOK},
		"IPv6 loopback":          {string(s), "[::1]:9", http.StatusOK},
		"a rebound name":         {string(s), "localhost.example.test", http.StatusForbidden},
		"no token":               {"http://" + origin + "/", "", http.StatusForbidden},
		"an asset without token": {"http://" + origin + "/static/dashboard.js", "", http.StatusForbidden},
		"a template":             {string(s) + "templates/layout.html", "", http.StatusNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			response := site(tc.url).open(t, "", "Host", tc.host)
			defer response.Body.Close()
			if response.StatusCode != tc.want {
				t.Errorf("got %s, want %d", response.Status, tc.want)
			}
			if policy := response.Header.Get("Content-Security-Policy"); !strings.HasPrefix(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
				t.Errorf("content security policy: %q", policy)
			}
		})
	}
	response, err := http.Post(string(s)+"pods", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("POST: got %s", response.Status)
	}
}

func TestUnreachableAtStart(t *testing.T) {
	t.Parallel()
	api := clustersim.New()
	api.Set("version", apierrors.NewUnauthorized("the token has expired"))
	upstream := httptest.NewServer(api)
	defer upstream.Close()
	s, err := New(Config{API: &rest.Config{Host: upstream.URL}})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Run(context.WithoutCancel(t.Context()), l); !apierrors.IsUnauthorized(err) || !strings.Contains(err.Error(), upstream.URL) {
		t.Errorf("got %v, want the API's address and its refusal", err)
	}
}

func TestStreamShowsAnOutage(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 10)
	response := start(t, api).open(t, "pods", "Accept", eventStream)
	defer response.Body.Close()
	stream := bufio.NewReader(response.Body)
	await := func(outage bool) {
		t.Helper()
		for {
			var markup *string
			if !nextEvent(t, stream, &markup) {
				t.Fatal("the stream ended")
			}
			if markup != nil && strings.Contains(*markup, "The API does not respond") == outage {
				if text := textOf(*markup); !strings.Contains(text, "app-00003") || !strings.Contains(text, "90 MiB") {
					t.Errorf("the last known pods and usage are missing:\n%s", text)
				}
				return
			}
		}
	}
	await(false)
	api.Set("version", apierrors.NewServiceUnavailable("restarting"))
	await(true)
}

func TestBrokenConnectionsAreOneNotice(t *testing.T) {
	var p page
	p.note("pods", &url.Error{Op: "Get", URL: "/pods", Err: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}})
	p.note("nodes", &url.Error{Op: "Get", URL: "/nodes", Err: io.EOF})
	if len(p.Notices) != 1 || !strings.HasPrefix(p.Notices[0], "Reconnecting") {
		t.Errorf("got %q", p.Notices)
	}
}

func TestRevokedAccount(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	s := start(t, api)
	s.shows(t, "pods", "app-00000")
	api.Set("version", apierrors.NewUnauthorized("Unauthorized"))
	testkit.Eventually(t, "the page says that the account may be revoked", func() error {
		if page := textOf(s.markup(t, "pods")); !strings.Contains(page, "the account was revoked") {
			return errors.New(page)
		}
		return nil
	})
	s.hides(t, "pods", "does not respond", "app-00000")
}

// logAPI has the pod default/web, whose containers "main" and "side" have the given log.
func logAPI(t *testing.T, log http.HandlerFunc) *clustersim.API {
	t.Helper()
	api := clustersim.New()
	api.Set("pods", decode[v1.PodList](t, `items:
- metadata: {namespace: default, name: web}
  spec: {containers: [{name: main}, {name: side}]}
  status:
    containerStatuses:
    - {name: main, containerID: b, state: {running: {}}, lastState: {terminated: {containerID: a}}}
    - {name: side, containerID: c, state: {running: {}}}`))
	api.Set("log", log)
	return api
}

func TestLogs(t *testing.T) {
	t.Parallel()
	var first sync.Once
	api := logAPI(t, func(w http.ResponseWriter, r *http.Request) {
		first.Do(func() {
			if got := r.URL.Query().Get("sinceTime"); got != "2026-01-01T00:00:01Z" {
				t.Errorf("sinceTime = %q", got)
			}
			if got := r.URL.Query().Get("tailLines"); got != "2000" {
				t.Errorf("tailLines = %q, which would leave a gap in what the page retains", got)
			}
		})
		for i, text := range []string{"already seen", "\x1b[31mred\x1b[0m\tbell\a", "a\rdata: forged", strings.Repeat("x", 3*maxLogLine), "last"} {
			fmt.Fprintf(w, "2026-01-01T00:00:01.%dZ %s\n", i+1, text)
		}
	})
	response := start(t, api).open(t, "logs/default/web/main", "Last-Event-ID", "2026-01-01T00:00:01.1Z")
	defer response.Body.Close()
	var got []string
	for stream, e := bufio.NewReader(response.Body), (logEvent{}); len(got) < 5 && nextEvent(t, stream, &e); e = (logEvent{}) {
		got = append(got, regexp.MustCompile("xx+").ReplaceAllString(e.Text+e.Error, "xx"))
	}
	if want := "|red\tbell\\a|a\\rdata: forged|xx…|last"; strings.Join(got, "|") != want {
		t.Errorf("got %q, want %q", strings.Join(got, "|"), want)
	}
}

// numberedLog serves 400 lines, of which the container "main" has the even seconds and "side" the odd.
func numberedLog(w http.ResponseWriter, r *http.Request) {
	first := 0
	if tail, err := strconv.Atoi(r.FormValue("tailLines")); err == nil {
		first = max(400-tail, 0)
	}
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	if r.FormValue("container") == "side" {
		start = start.Add(time.Second)
	}
	for i := first; i < 400; i++ {
		fmt.Fprintf(w, "%s Line %d.\n", start.Add(time.Duration(2*i)*time.Second).Format(time.RFC3339), i)
	}
}

// logEvents returns the first events of a log's stream, after the one that every stream begins with.
func (s site) logEvents(t *testing.T, path string, count int) []logEvent {
	t.Helper()
	response := s.open(t, path)
	defer response.Body.Close()
	stream := bufio.NewReader(response.Body)
	events := make([]logEvent, 1+count)
	for i := range events {
		if !nextEvent(t, stream, &events[i]) {
			t.Fatalf("the stream ended after %+v", events[:i])
		}
	}
	return events[1:]
}

func TestSearchReadsTheWholeLog(t *testing.T) {
	t.Parallel()
	s := start(t, logAPI(t, numberedLog))
	found := s.logEvents(t, "logs/default/web/_all?q=line+150.", 2)
	if found[0].Text != "Line 150." || found[1].Text != "Line 150." || found[0].Source == found[1].Source {
		t.Errorf("got %+v, want the line of each container", found)
	}
	at, err := time.Parse(time.RFC3339, found[0].Time)
	if want := at.Local().Format(time.TimeOnly); err != nil || found[0].Clock != want {
		t.Errorf("got the clock %q, %v; want %s, in the zone of the page's other times", found[0].Clock, err, want)
	}
	for _, search := range []string{"line+400", "side"} { // The name of a container is no part of its lines.
		if got := s.logEvents(t, "logs/default/web/_all?q="+search, 1)[0]; !got.NoMatch {
			t.Errorf("%s: got %+v, want no match", search, got)
		}
	}
}

func TestLogErrorEndsWithoutANewLine(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	s := start(t, logAPI(t, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) <= 2 { // The search fails too, so it must not report "no match".
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	if got := s.logEvents(t, "logs/default/web/main?q=x", 2); got[0].Error == "" || got[1] != (logEvent{}) {
		t.Errorf("got %+v, want an error and its end", got)
	}
}

func TestDownloadIsMergedByTime(t *testing.T) {
	t.Parallel()
	lines := slices.Collect(strings.Lines(start(t, logAPI(t, numberedLog)).markup(t, "logs/default/web/_all?download=true")))
	if len(lines) != 800 || !slices.IsSorted(lines) {
		t.Errorf("want 800 lines in order of time, got:\n%s", lines)
	}
}

func TestLogChoices(t *testing.T) {
	t.Parallel()
	s := start(t, logAPI(t, func(w http.ResponseWriter, r *http.Request) {
		second := map[string]int{"main": 1, "side": 2}[r.FormValue("container")]
		fmt.Fprintf(w, "2026-01-01T00:00:0%dZ of %s%s%s\n", second, r.FormValue("container"), r.FormValue("previous"), r.FormValue("tailLines"))
	}))
	s.shows(t, "pods/default/web", "Log of main main side All containers Previous run Download")
	s.shows(t, "pods/default/web?container=side", "Log of side main side All containers Download")
	s.shows(t, "pods/default/web?container=_all&run=previous", "Log of all containers, previous run")
	const stamp = "2026-01-01T00:00:01.000000000Z "
	for path, want := range map[string]string{
		"main?download=true":              stamp + "of main\n",
		"_all?download=true":              stamp + "main of main\n2026-01-01T00:00:02.000000000Z side of side\n",
		"_all?download=true&run=previous": stamp + "main of maintrue\n",
	} {
		if got := s.markup(t, "logs/default/web/"+path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
	if got := s.markup(t, "logs/default/web/main?run=previous"); !strings.HasSuffix(got, `{"end":true}`+"\n\n") {
		t.Errorf("the browser would read the previous run again and again: %s", got)
	}
}
