package dashboard

import (
	"bufio"
	"io"
	"iter"
	"net/http"
	"regexp"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
)

const (
	logTail    = 200      // lines from before the page was opened
	resumeTail = 2000     // lines from while it was disconnected: as many as the script retains
	maxLogLine = 16 << 10 // bytes; the rest of a line is dropped
)

// A logEvent is a line of a log, or the reason why there are no more.
type logEvent struct {
	Time  string `json:"time,omitempty"`
	Text  string `json:"text,omitempty"`
	Error string `json:"error,omitempty"`
}

// serveLogs follows a container's log until it ends. The browser then reconnects with the time of
// its last line, and so continues with the container's next run or the next agent.
func (s *Server) serveLogs(w http.ResponseWriter, r *http.Request) {
	options := &v1.PodLogOptions{Container: r.PathValue("container"), Follow: true, Timestamps: true, TailLines: new(int64(logTail))}
	seen, err := time.Parse(time.RFC3339Nano, r.Header.Get("Last-Event-ID"))
	if err == nil {
		options.SinceTime, options.TailLines = new(metav1.NewTime(seen)), new(int64(resumeTail))
	}
	events := startStream(w)
	log, err := s.cluster.client.CoreV1().Pods(r.PathValue("namespace")).GetLogs(r.PathValue("name"), options).Stream(r.Context())
	if err != nil {
		_ = events.send("", logEvent{Error: err.Error()}) // the browser retries either way
		return
	}
	defer log.Close()
	if events.send("", logEvent{}) != nil { // clears an earlier error
		return
	}
	for line := range logLines(log) {
		stamp, text, _ := strings.Cut(line, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		switch {
		case err != nil: // a message of the kubelet
			err = events.send("", logEvent{Error: plainText(line)})
		case at.After(seen): // SinceTime has whole seconds
			err = events.send(stamp, logEvent{Time: stamp, Text: plainText(text)})
		}
		if err != nil {
			return
		}
	}
}

// logLines yields the lines of r, cut to maxLogLine, until any error.
func logLines(r io.Reader) iter.Seq[string] {
	return func(yield func(string) bool) {
		lines := bufio.NewReaderSize(r, maxLogLine)
		for continued := false; ; {
			line, more, err := lines.ReadLine()
			if err != nil {
				return
			}
			text := string(line)
			if more {
				text += "…"
			}
			if !continued && !yield(text) {
				return
			}
			continued = more
		}
	}
}

var colourSequence = regexp.MustCompile("\x1b\\[[0-9;]*m")

// plainText removes a log line's colours, and makes its other control characters visible.
func plainText(line string) string {
	cells := strings.Split(colourSequence.ReplaceAllString(line, ""), "\t")
	for i := range cells {
		cells[i] = cli.Visible(cells[i])
	}
	return strings.Join(cells, "\t")
}
