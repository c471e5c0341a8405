package imagedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/distribution/reference"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// startTimeout is how long a Gate waits for the first scan of the directory.
const startTimeout = 10 * time.Second

// A Gate delays the use of an image while its archive has changed and is not imported yet. Otherwise a
// rollout just after the change would succeed with the old image.
type Gate struct {
	rescan  chan struct{} // requests a scan; one request is enough
	started chan struct{} // closed by the first call of set

	mu struct {
		sync.Mutex
		sources map[string][]source // by image name
		changed chan struct{}       // closed and replaced by set
	}
}

// A source is an archive that provides an image. Its [stamp] identifies the version of the file that has
// been imported, or has failed to import. The zero value stands for an import in progress.
type source struct {
	path string
	stamp
}

// NewGate returns a Gate for one [Config].
func NewGate() *Gate {
	g := &Gate{rescan: make(chan struct{}, 1), started: make(chan struct{})}
	g.mu.changed = g.started
	return g
}

// set replaces the sources, and wakes all calls of wait.
func (g *Gate) set(sources map[string][]source) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.mu.changed)
	g.mu.sources = sources
	g.mu.changed = make(chan struct{})
}

// Intercept is a [grpc.UnaryClientInterceptor] for the kubelet's connection to the runtime. The kubelet
// requests an image's status before it creates a container from it.
func (g *Gate) Intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if req, ok := req.(*runtimeapi.ImageStatusRequest); ok {
		if ref, err := reference.ParseDockerRef(req.GetImage().GetImage()); err == nil {
			if err := g.wait(ctx, ref.String()); err != nil {
				return err
			}
		}
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}

// wait returns once the archives of an image are imported, or have failed to import.
func (g *Gate) wait(ctx context.Context, ref string) error {
	select {
	case <-g.started:
	case <-time.After(startTimeout):
	case <-ctx.Done():
	}

	for first := true; ; first = false {
		g.mu.Lock()
		sources := g.mu.sources[ref]
		changed := g.mu.changed
		g.mu.Unlock()
		if !slices.ContainsFunc(sources, source.pending) {
			return nil
		}
		if first {
			select {
			case g.rescan <- struct{}{}:
			default:
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("the archive of %s has changed, and is still being copied or imported: %w", ref, ctx.Err())
		}
	}
}

// pending reports whether the archive is waiting for an import. It checks the file itself, because the
// Dir may not have noticed a change yet. A missing file is pending too: it may be about to be replaced.
func (s source) pending() bool {
	if s.path == "" {
		return true
	}
	info, err := os.Stat(s.path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return !s.same(stamp{info.Size(), info.ModTime()})
}

// updateGate publishes the sources of each image. Nothing waits for a file that cannot be imported.
func (d *Dir) updateGate() {
	sources := map[string][]source{}
	for ref := range d.pendingRefs {
		sources[ref] = []source{{}}
	}

	_, unreadable := d.problems[""]
	for file, r := range d.records {
		state := d.files[file]
		if unreadable || state.unusable {
			continue
		}
		s := source{filepath.Join(d.cfg.Dir, file), r.stamp}
		// Nothing waits for a version whose import has failed and been reported.
		if _, reported := d.problems[file]; reported && state.failures > 0 {
			s.stamp = state.stamp
		}
		for _, img := range r.Images {
			sources[img.Ref] = append(sources[img.Ref], s)
		}
	}
	d.cfg.Gate.set(sources)
}
