package dashboard

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
)

// A view is one kind of page.
type view struct {
	template string
	tab      string
	// build returns the data for the template.
	build func(context.Context, *page) any
}

// A page is one rendering of a view. Templates receive it.
type page struct {
	// Root is the path to which all links are relative.
	Root     string
	Tab      string
	Title    string
	Cluster  string
	Template string
	Data     any

	// Outage is why the API cannot be reached, and LastContact when it last responded.
	Outage      string
	LastContact time.Time
	// Rejected is set if the API no longer accepts the user's credentials. The page then has no Data.
	Rejected bool
	// Notices explain what is missing from the page, or may be out of date.
	Notices []string

	request *http.Request
	query   url.Values
	now     time.Time
	// status shares its slices with the cache, so they must not be modified.
	status statusapi.Status

	// metricsTimedOut is set once a request to the metrics server has timed out during this rendering.
	metricsTimedOut bool
}

// Path returns the page's URL, relative to Root and without the query.
func (p *page) Path() string { return "." + p.request.URL.EscapedPath() }

// Param returns a query parameter.
func (p *page) Param(name string) string { return p.query.Get(name) }

// With returns the page's URL with query parameters changed, given as names and values. An empty
// value removes its parameter.
func (p *page) With(pairs ...string) string {
	query := maps.Clone(p.query)
	for pair := range slices.Chunk(pairs, 2) {
		query.Set(pair[0], pair[1])
	}
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	return strings.TrimSuffix(p.Path()+"?"+query.Encode(), "?")
}

// note adds a notice to the page if err is not nil. what names the data that could not be read, such
// as "pods".
func (p *page) note(what string, err error) {
	var notice string
	switch {
	case err == nil:
		return
	case apierrors.IsForbidden(err):
		notice = "You are not authorized to read " + what + "."
	case errors.Is(err, errNoMetricsServer):
		notice = "Usage is not shown: " + err.Error() + "."
	case p.Outage != "":
		return // The page already shows the outage, which explains every error.
	case utilnet.IsConnectionRefused(err), utilnet.IsConnectionReset(err), utilnet.IsProbableEOF(err):
		// After a restart of the API, each watch has this error until its next attempt.
		notice = "Reconnecting to the API, so what is shown may be out of date."
	default:
		notice = fmt.Sprintf("Cannot read %s, so what is shown may be out of date: %v.", what, err)
	}
	if !slices.Contains(p.Notices, notice) {
		p.Notices = append(p.Notices, notice)
	}
}

// render builds a view, and executes the named template with it.
func (s *Server) render(r *http.Request, v view, template string) ([]byte, error) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	p := &page{Root: s.root(), Tab: v.tab, Title: v.tab, Template: v.template, request: r, query: r.URL.Query(), now: time.Now()}
	var err error
	p.LastContact, err = s.cluster.lastContact(ctx)
	if err != nil {
		p.Outage = err.Error()
		p.Rejected = apierrors.IsUnauthorized(err)
		cancel() // use cached responses, rather than wait for each request to fail
	}
	p.Cluster = s.cluster.name()
	if !p.Rejected {
		p.status = s.cluster.nodeStatus(ctx, p)
		p.Data = v.build(ctx, p)
	}
	var out bytes.Buffer
	if err := s.templates.ExecuteTemplate(&out, template, p); err != nil {
		return nil, fmt.Errorf("render %s: %w", v.template, err)
	}
	return out.Bytes(), nil
}

// serveView serves a document, or a stream of its content.
func (s *Server) serveView(w http.ResponseWriter, r *http.Request, v view) {
	if r.Header.Get("Accept") == eventStream {
		s.streamView(w, r, v)
		return
	}
	document, err := s.render(r, v, "document")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(document) // fails only if the browser has disconnected
}

// streamView sends a view's content whenever it changes, and null as a heartbeat otherwise.
func (s *Server) streamView(w http.ResponseWriter, r *http.Request, v view) {
	events := startStream(w)
	var last []byte
	for {
		content, err := s.render(r, v, "content")
		if err != nil {
			return // the script shows the page as disconnected
		}
		var changed *string
		if !bytes.Equal(content, last) {
			last = content
			changed = new(string(content))
		}
		if events.send("", changed) != nil {
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-time.After(s.cluster.refreshPeriod()):
		}
	}
}

const eventStream = "text/event-stream"

// A stream sends server-sent events. Their data is JSON, which always fits on one line of the protocol.
type stream struct{ w http.ResponseWriter }

func startStream(w http.ResponseWriter) stream {
	w.Header().Set("Content-Type", eventStream)
	fmt.Fprint(w, "retry: 2000\n\n")
	return stream{w}
}

// send sends one event. A browser that reconnects presents the last id that was not empty.
func (s stream) send(id string, data any) error {
	if id != "" {
		fmt.Fprintf(s.w, "id: %s\n", id)
	}
	fmt.Fprint(s.w, "data: ")
	encoder := json.NewEncoder(s.w)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(data); err != nil {
		return err
	}
	fmt.Fprint(s.w, "\n")
	return http.NewResponseController(s.w).Flush()
}
