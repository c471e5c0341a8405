package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

const (
	// logTail is the number of lines shown from before the page was opened.
	logTail = 200
	// resumeTail is the number of lines sent after a reconnection, or of a previous run. The page's script
	// retains as many.
	resumeTail = 2000
	// maxLogLine is the number of bytes shown of each line.
	maxLogLine = 16 << 10
	// maxDownloadLine bounds the memory for a container that writes no line breaks.
	maxDownloadLine = 1 << 20

	// allContainers takes the place of a container's name. No container can have this name.
	allContainers = "_all"
	// logTime is a time layout of fixed width, so that timestamps sort as text.
	logTime = "2006-01-02T15:04:05.000000000Z"
)

// A logPanel is the log that a page shows.
type logPanel struct {
	Title string
	// Stream is the URL of the log's event stream. It has a query, to which a search or a download adds a parameter.
	Stream  string
	Choices []logChoice
	// Search is the text in the search field, which the page's URL keeps in the parameter "search".
	Search string
}

// A logChoice is a link that switches the panel to another container or run.
type logChoice struct {
	link
	Current bool
}

// podLog returns the log panel of a pod's page. The page's query selects one container or all containers,
// and the current or the previous run.
func podLog(p *page, pod *v1.Pod, rows []containerRow) logPanel {
	selected := logContainer(pod, rows, p.Param("container"))
	previous := p.Param("run") == "previous"
	l := logPanel{Title: selected, Stream: "logs/" + url.PathEscape(pod.Namespace) + "/" + url.PathEscape(pod.Name) + "/" + url.PathEscape(selected) + "?"}
	l.Search = p.Param("search")
	addChoice := func(text string, current bool, pairs ...string) {
		l.Choices = append(l.Choices, logChoice{link{text, p.With(pairs...) + "#logs"}, current})
	}
	restarted := false
	for _, row := range rows {
		if len(rows) > 1 {
			addChoice(row.Name, row.Name == selected, "container", row.Name, "run", "")
		}
		isShown := selected == row.Name || selected == allContainers
		if isShown && row.Previous != nil {
			restarted = true
		}
	}

	if len(rows) > 1 {
		addChoice("All containers", selected == allContainers, "container", allContainers, "run", "")
	}
	if selected == allContainers {
		l.Title = "all containers"
	}

	switch {
	case previous:
		l.Title += ", previous run"
		l.Stream += "run=previous"
		addChoice("Previous run", true, "run", "")
	case restarted:
		addChoice("Previous run", false, "run", "previous")
	}
	return l
}

// A logEvent is a line of a log, or else the state of its stream.
type logEvent struct {
	// Time orders the lines. Clock is the time to show.
	Time  string `json:"time,omitempty"`
	Clock string `json:"clock,omitempty"`
	// Source names the line's container, if the log may combine several containers.
	Source string `json:"source,omitempty"`
	Text   string `json:"text,omitempty"`
	Error  string `json:"error,omitempty"`
	// NoMatch means that a search has read the whole log and found nothing so far.
	NoMatch bool `json:"noMatch,omitempty"`
	// End tells the browser not to reconnect.
	End bool `json:"end,omitempty"`
}

// A logRequest selects the log of a pod or workload.
type logRequest struct {
	podlogs.Config
	// hasExit reports whether an exit in the node's journal is that of one of the pods, which may be gone.
	hasExit func(journal.Exit) bool
	// source returns the name that precedes a line, or "".
	source func(podlogs.Line) string
}

func (s *Server) servePodLog(w http.ResponseWriter, r *http.Request) {
	namespace, name := r.PathValue("namespace"), r.PathValue("name")
	log := logRequest{
		hasExit: func(e journal.Exit) bool { return e.Namespace == namespace && e.Pod == name },
		source:  func(podlogs.Line) string { return "" },
	}
	log.Container = r.PathValue("container")
	log.Pods = func(context.Context) ([]*v1.Pod, bool, error) {
		pod, err := s.cluster.pods.Get(namespace, name)
		if pod == nil {
			return nil, false, err
		}
		return []*v1.Pod{pod}, false, nil
	}
	if log.Container == allContainers {
		log.Container = ""
		log.source = func(line podlogs.Line) string { return line.Container }
	}
	s.serveLog(w, r, log)
}

func (s *Server) serveWorkloadLog(w http.ResponseWriter, r *http.Request) {
	log := logRequest{
		hasExit: func(e journal.Exit) bool { return isWorkloadAt(e.Workload(), r.PathValue) },
		source:  func(line podlogs.Line) string { return line.Pod + "/" + line.Container },
	}
	log.Pods = func(context.Context) ([]*v1.Pod, bool, error) {
		_, pods, _ := findWorkload(s.cluster.workloadObjects(&page{}), r.PathValue)
		sortDescending(pods, func(pod *v1.Pod) int64 { return pod.CreationTimestamp.Unix() })
		return pods, false, nil
	}
	s.serveLog(w, r, log)
}

// serveLog sends a log as a file or as events. A browser that reconnects presents the time of its last line.
// The parameter q searches the text of the whole log.
func (s *Server) serveLog(w http.ResponseWriter, r *http.Request, log logRequest) {
	log.Client = s.cluster.client.CoreV1()
	log.Previous = r.FormValue("run") == "previous"
	if r.FormValue("download") != "" {
		s.download(w, r, log)
		return
	}

	search := strings.ToLower(r.FormValue("q"))
	matches := func(line podlogs.Line) bool {
		return search == "" || strings.Contains(strings.ToLower(logText(line.Text)), search)
	}
	events := startStream(w)
	// A send fails only if the browser has disconnected, which ends the request's context.
	log.Warn = func(err error) { _ = events.send("", logEvent{Error: cli.Visible(err.Error())}) }
	log.Recovered = func() { _ = events.send("", logEvent{}) }
	log.Recovered() // The browser may still show an error of its last connection.
	log.Emit = func(line podlogs.Line) error {
		if !matches(line) {
			return nil
		}
		stamp := line.Time.UTC().Format(logTime)
		return events.send(stamp, logEvent{Time: stamp, Clock: line.Time.Local().Format(time.TimeOnly), Source: log.source(line), Text: logText(line.Text)})
	}

	log.MaxLine = maxLogLine
	log.Since, _ = time.Parse(time.RFC3339Nano, r.Header.Get("Last-Event-ID")) // It is zero for a new connection.
	switch {
	case search != "":
	case log.Previous || !log.Since.IsZero():
		log.Tail = new(int64(resumeTail))
	default:
		log.Tail = new(int64(logTail))
	}

	var isEmpty bool
	if s.node != nil {
		now := time.Now()
		found, err := s.sendStoredLog(r.Context(), log, now, matches)
		if err != nil {
			log.Warn(err)
		}
		isEmpty = !found && err == nil
		log.Since, log.Tail = now, nil // The API supplies only the later lines.
	} else if search != "" {
		isEmpty = hasNoMatch(r.Context(), log.Config, matches)
	}
	if search != "" && isEmpty {
		_ = events.send("", logEvent{NoMatch: true})
	}

	log.Follow = !log.Previous
	if err := podlogs.Read(r.Context(), log.Config); err != nil {
		log.Warn(err)
	} else if log.Previous {
		_ = events.send("", logEvent{End: true})
	}
}

// hasNoMatch reports whether all logs can be read to their present end without a match. A followed log has no end
// that would show that.
func hasNoMatch(ctx context.Context, cfg podlogs.Config, matches func(podlogs.Line) bool) bool {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	cfg.Warn = func(error) { stop() }
	cfg.Emit = func(line podlogs.Line) error {
		if matches(line) {
			stop()
		}
		return nil
	}
	return podlogs.Read(ctx, cfg) == nil && ctx.Err() == nil
}

// download sends all of a log that can be read, unchanged and in order of time.
func (s *Server) download(w http.ResponseWriter, r *http.Request, log logRequest) {
	name := r.PathValue("name") + "-" + cmp.Or(log.Container, "all")
	if log.Previous {
		name += "-previous"
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name + ".log"}))
	log.MaxLine = maxDownloadLine
	log.Emit = func(line podlogs.Line) error {
		prefix := line.Time.UTC().Format(logTime)
		if from := log.source(line); from != "" {
			prefix += " " + from
		}
		_, err := fmt.Fprintln(w, prefix, line.Text)
		return err
	}
	log.Warn = func(err error) { fmt.Fprintln(w, "holdfast:", err) }

	var err error
	if s.node != nil {
		err = s.readStoredLog(r.Context(), log, time.Now())
	} else {
		err = podlogs.Read(r.Context(), log.Config)
	}
	if err != nil {
		log.Warn(err)
	}
}
