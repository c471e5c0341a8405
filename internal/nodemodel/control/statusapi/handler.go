package statusapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// Config connects a handler to its node. All fields are required, and are called concurrently.
type Config struct {
	// Status returns the dashboard's status, and Report that of the commands.
	Status func(ctx context.Context, withLogs bool) Status
	Report func(ctx context.Context, withLogs bool) control.Report
	// Outline returns a report that has only the node's directories, sources and applications, and therefore costs little.
	Outline func() control.Report
	// MayReadLogs reports whether the user of a request may read the logs of a namespace, or with "" of all.
	MayReadLogs func(ctx context.Context, namespace string) bool

	// These are as in [control.ServerConfig].
	Downloads       func() control.Downloads
	Applications    func() (control.Applications, error)
	FetchRepository func(ctx context.Context, confirm string) error
}

// Handler serves each path of [PathOf], to requests that are authorized already. It responds with the Status, or passes
// the request of a command to a [control.RemoteHandler]. Both have one path, so that one permission covers them.
func Handler(cfg Config) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+Path, cfg.serve)
	mux.HandleFunc("GET "+PathOf("{namespace}"), cfg.serve)
	return mux
}

func (cfg Config) serve(w http.ResponseWriter, r *http.Request) {
	namespace := r.PathValue("namespace")
	withLogs := cfg.MayReadLogs(r.Context(), namespace)
	if namespace != "" {
		cfg = cfg.inNamespace(namespace)
	}

	if r.URL.Query().Has(control.RemoteParam) {
		control.RemoteHandler(control.ServerConfig{
			Report:    func(ctx context.Context) control.Report { return cfg.Report(ctx, withLogs) },
			Downloads: cfg.Downloads, Applications: cfg.Applications, FetchRepository: cfg.FetchRepository,
		})(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(cfg.Status(r.Context(), withLogs)) // fails only if the client has disconnected
}

// inNamespace returns the node as one namespace sees it.
func (cfg Config) inNamespace(namespace string) Config {
	scope := func() *scope { return newScope(new(cfg.Outline()), namespace) }
	return Config{
		Status: func(ctx context.Context, withLogs bool) Status {
			r := InNamespace(new(cfg.Status(ctx, withLogs).Report), namespace)
			return Status{Report: r, Summaries: appstatus.Summarize(&r)}
		},
		Report: func(ctx context.Context, withLogs bool) control.Report {
			return InNamespace(new(cfg.Report(ctx, withLogs)), namespace)
		},
		Downloads: func() control.Downloads { return scope().downloads(cfg.Downloads()) },
		Applications: func() (control.Applications, error) {
			all, err := cfg.Applications()
			return namespaceApplications{all, cfg.Outline, namespace}, err
		},
		FetchRepository: func(ctx context.Context, confirm string) error {
			if !scope().hasApplicationIn(control.SourceGit) {
				return errors.New("the namespace has no application from a repository")
			}
			return withoutCause(cfg.FetchRepository(ctx, confirm))
		},
	}
}

// allApplications gives the embedded field below another name than its method has.
type allApplications = control.Applications

// namespaceApplications narrows the two methods whose results a [control.RemoteHandler] serves.
type namespaceApplications struct {
	allApplications

	outline   func() control.Report
	namespace string
}

func (a namespaceApplications) Applications() []control.Application {
	return a.narrow(a.allApplications.Applications())
}

func (a namespaceApplications) List(ctx context.Context) ([]control.Application, error) {
	all, err := a.allApplications.List(ctx)
	return a.narrow(all), withoutCause(err)
}

func (a namespaceApplications) narrow(all []control.Application) []control.Application {
	r := a.outline()
	r.Applications = all
	return newScope(&r, a.namespace).applications(all)
}

// withoutCause replaces an error of a source, which may name the host's paths and servers. err may be nil.
func withoutCause(err error) error {
	if err == nil {
		return nil
	}
	return errors.New("the node cannot read its manifests; " + askOwner)
}
