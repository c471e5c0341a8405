package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os/exec"
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// Upstream's limits on a log query.
const (
	maxQueryServices = 4
	maxQueryLines    = 100_000
	logQueryTimeout  = 30 * time.Second
)

// serviceName matches the names that a query may pass to journalctl.
var serviceName = regexp.MustCompile(`^[a-zA-Z0-9_.:@-]{1,256}$`)

// A logQuery is a request to /logs/ for the logs of services, or for one file (KEP-2258).
type logQuery struct {
	services, files []string
	since, until    time.Time // zero if absent
	boot, tailLines *int
	pattern         string
}

// isLogQuery reports whether a request's parameters make it a query.
func isLogQuery(values url.Values) bool {
	return values.Has("query") || slices.ContainsFunc([]string{"sinceTime", "untilTime", "boot", "tailLines", "pattern"},
		func(name string) bool { return values.Get(name) != "" })
}

// parseLogQuery converts the parameters. The error lists those that are malformed.
func parseLogQuery(values url.Values) (logQuery, error) {
	q := logQuery{pattern: values.Get("pattern")}
	var errs []error
	for _, name := range values["query"] {
		switch {
		case strings.ContainsAny(name, `/\`):
			q.files = append(q.files, name)
		case strings.TrimSpace(name) != "":
			q.services = append(q.services, name)
		}
	}

	if values.Has("query") && len(q.files)+len(q.services) == 0 {
		errs = append(errs, errors.New("query: may not be empty"))
	}
	parseTime := func(name string) time.Time {
		t, err := time.Parse(time.RFC3339, values.Get(name))
		if err != nil && values.Get(name) != "" {
			errs = append(errs, fmt.Errorf("%s: invalid time format %q: write it as 2026-01-02T15:04:05Z", name, values.Get(name)))
		}
		return t
	}

	parseInt := func(name string) *int {
		if values.Get(name) == "" {
			return nil
		}
		n, err := strconv.Atoi(values.Get(name))
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %q is not an integer", name, values.Get(name)))
		}
		return &n
	}

	q.since = parseTime("sinceTime")
	q.until = parseTime("untilTime")
	q.boot = parseInt("boot")
	q.tailLines = parseInt("tailLines")
	return q, errors.Join(errs...)
}

// validate returns every reason why the query cannot be run.
func (q *logQuery) validate() error {
	var errs []error
	reject := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	for _, name := range q.services {
		reject(!serviceName.MatchString(name), "query: %q is not the name of a service", name)
	}
	reject(len(q.services) > maxQueryServices, "query: must have at most %d services", maxQueryServices)
	reject(len(q.files)+len(q.services) == 0, "query: cannot be empty with options")
	reject(len(q.files) > 0 && len(q.services) > 0, "query: cannot specify a file and service")
	reject(len(q.files) > 1, "query: cannot specify more than one file")
	reject(len(q.files) > 0 && len(q.filters()) > 0, "query: cannot specify file with options")
	reject(!q.until.IsZero() && q.since.After(q.until), "untilTime: must be after sinceTime")
	reject(q.boot != nil && *q.boot > 0, "boot: must be less than 1")
	reject(q.tailLines != nil && (*q.tailLines < 0 || *q.tailLines > maxQueryLines), "tailLines: must be between 0 and %d, inclusive", maxQueryLines)
	_, err := syntax.Parse(q.pattern, syntax.Perl)
	reject(err != nil, "pattern: %w", err)
	return errors.Join(errs...)
}

// filters returns the query's options as arguments of journalctl. Each is a single argument, so no
// value can become an option. Times are absolute, whatever the host's time zone.
func (q *logQuery) filters() []string {
	var args []string
	if !q.since.IsZero() {
		args = append(args, fmt.Sprintf("--since=@%d", max(0, q.since.Unix())))
	}
	if !q.until.IsZero() {
		args = append(args, fmt.Sprintf("--until=@%d", max(0, q.until.Unix())))
	}
	if q.boot != nil {
		args = append(args, fmt.Sprintf("--boot=%d", *q.boot))
	}
	if q.tailLines != nil {
		args = append(args, fmt.Sprintf("--lines=%d", *q.tailLines))
	}
	if q.pattern != "" {
		args = append(args, "--grep="+q.pattern)
	}
	return args
}

// serveLogQuery responds to a query with upstream's status codes.
func (s *Server) serveLogQuery(w http.ResponseWriter, r *http.Request, logs fs.FS) {
	q, err := parseLogQuery(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if r.PathValue("file") != "" {
		http.Error(w, "path not allowed in query mode", http.StatusNotAcceptable)
		return
	}
	if err := q.validate(); err != nil {
		http.Error(w, err.Error(), http.StatusNotAcceptable)
		return
	}

	if len(q.files) == 1 {
		name := path.Join(".", strings.ReplaceAll(q.files[0], `\`, "/"))
		if info, err := fs.Stat(logs, name); err != nil || info.IsDir() {
			http.Error(w, fmt.Sprintf("query: %q is not a file in the log directory", q.files[0]), http.StatusNotAcceptable)
			return
		}
		http.ServeFileFS(w, r, logs, name)
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), logQueryTimeout)
	defer cancel()
	w.Header().Set("Content-Type", "text/plain;charset=UTF-8")
	s.writeServiceLogs(ctx, w, &q, logs)
}

// writeServiceLogs writes the journal of the services that have one, and then the log files of the
// others. As upstream, a failure is reported in the output.
func (s *Server) writeServiceLogs(ctx context.Context, w io.Writer, q *logQuery, logs fs.FS) {
	listing, _ := child.Output(s.journalctl(ctx, "--field=_SYSTEMD_UNIT")) // a host without a journal has only files
	journalUnits := strings.Fields(string(listing))
	var unitArgs, withoutJournal []string
	for _, name := range q.services {
		switch {
		case name == "kubelet" && slices.Contains(journalUnits, ownUnit): // the journal does not record aliases
			unitArgs = append(unitArgs, "--unit="+name, "--unit="+ownUnit)
		case slices.Contains(journalUnits, name+".service"), slices.Contains(journalUnits, name):
			unitArgs = append(unitArgs, "--unit="+name)
		default:
			withoutJournal = append(withoutJournal, name)
		}
	}

	if len(unitArgs) > 0 {
		cmd := s.journalctl(ctx, slices.Concat([]string{"--utc", "--no-pager", "--output=short-precise"}, q.filters(), unitArgs)...)
		cmd.Stdout = w
		cmd.Stderr = w
		err := child.Run(cmd)
		// A journalctl that ran and exited by itself has already written the reason for its failure.
		explained := cmd.ProcessState != nil && ctx.Err() == nil
		if err != nil && !explained {
			fmt.Fprintf(w, "\nerror: journal output not available: %v\n", err)
		}
	}
	if len(withoutJournal) > 0 && len(q.filters()) > 0 {
		fmt.Fprintf(w, "\noptions present and query resolved to log files for %v\ntry without specifying options\n", withoutJournal)
		return
	}

	for _, name := range withoutJournal {
		switch err := copyServiceLog(w, logs, name); {
		case errors.Is(err, fs.ErrNotExist):
			fmt.Fprintf(w, "\nlog not found for %s\n", name)
		case err != nil:
			fmt.Fprintf(w, "\nerror getting log for %s: %v\n", name, err)
		}
	}
}

// ownUnit is the systemd unit that has the alias kubelet.service.
const ownUnit = "holdfast-kubelet.service"

func (s *Server) journalctl(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.cfg.Journalctl, args...)
	cmd.WaitDelay = time.Second
	return cmd
}

// copyServiceLog copies the first of a service's conventional log files that exists.
func copyServiceLog(w io.Writer, logs fs.FS, service string) error {
	for _, name := range []string{service, service + ".log", service + "/" + service + ".log"} {
		info, err := fs.Stat(logs, name)
		isDir := err == nil && info.IsDir()
		if isDir || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		f, err := logs.Open(name)
		if err != nil {
			return err
		}
		_, err = io.Copy(w, f)
		return errors.Join(err, f.Close())
	}
	return fs.ErrNotExist
}
