package clusterexport

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// reportTimeout bounds the wait for the node's status.
const reportTimeout = 10 * time.Second

// Config configures an export. All fields are required, except that a dry run needs no Dir.
type Config struct {
	Instance *instance.Instance
	// NodeName is the host's name in the cluster.
	NodeName string
	// Dir is the absolute path of the directory to create.
	Dir string
	// DryRun returns the plan, and writes and changes nothing.
	DryRun bool

	// Readme returns the content of README.txt.
	Readme   func(*Plan) ([]byte, error)
	Progress func(step string)
}

// Export writes the objects of a running node to a new directory, and protects the node's volumes from
// being erased. The error wraps control.ErrNotRunning if the agent does not listen.
func Export(ctx context.Context, cfg Config) (*Plan, error) {
	e, err := newExport(cfg)
	if err != nil {
		return nil, err
	}

	source, err := e.read(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the node in %s: %w", cfg.Instance.Root, err)
	}
	plan, err := NewPlan(source, cfg.NodeName)
	if err != nil {
		return nil, err
	}
	if cfg.DryRun {
		return plan, nil
	}

	if err := e.write(ctx, plan); err != nil {
		return nil, fmt.Errorf("nothing was exported to %s: %w", cfg.Dir, err)
	}
	return plan, nil
}

// An export is one call of Export.
type export struct {
	Config

	settings nodeconfig.Config
	api      *Client
	core     *typedv1.CoreV1Client
	runtime  *runtimehost.Host // nil with an external runtime
}

func newExport(cfg Config) (*export, error) {
	admin, err := cfg.Instance.AdminConfig()
	if err != nil {
		return nil, err
	}
	api, err := NewClient(admin)
	if err != nil {
		return nil, err
	}
	core, err := typedv1.NewForConfig(admin)
	if err != nil {
		return nil, err
	}
	settings, err := nodeconfig.LoadSaved(cfg.Instance)
	if err != nil {
		return nil, err
	}

	e := &export{Config: cfg, settings: settings, api: api, core: core}
	if settings.ContainerRuntimeEndpoint != "" {
		return e, nil
	}
	host := nodeconfig.RuntimeHost(cfg.Instance, slog.New(slog.DiscardHandler), nil)
	host.RuntimeDir, err = runtimehost.FindRuntimeDir()
	if err != nil {
		return nil, err
	}
	e.runtime = runtimehost.New(host)
	return e, nil
}

// read collects the state of the node.
func (e *export) read(ctx context.Context) (Source, error) {
	in := e.Instance
	e.Progress("reading the objects of node " + e.settings.NodeName)

	reportCtx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	report, err := control.NewClient(in.ControlSocket()).Report(reportCtx)
	if err != nil {
		return Source{}, err
	}
	objects, err := e.api.Read(ctx)
	if err != nil {
		return Source{}, err
	}
	var images []runtimehost.StoredImage
	if e.runtime != nil {
		images, err = e.runtime.ListImages(ctx)
		if err != nil {
			return Source{}, err
		}
	}

	return Source{
		Objects:     objects,
		Config:      e.settings,
		Problems:    report.Problems,
		Images:      images,
		PodsDir:     fspath.Real(in.PodsDir()),
		DownCommand: in.DownCommand(),
		ImageFiles:  FindImageFiles(e.settings.Gate(in), objects),
	}, nil
}

func (e *export) write(ctx context.Context, plan *Plan) error {
	manifests := e.settings.ManifestDir
	if fspath.Within(fspath.Real(e.Dir), fspath.Real(manifests)) {
		return fmt.Errorf("the node would apply the files: name a directory outside %s", manifests)
	}
	readme, err := e.Readme(plan)
	if err != nil {
		return err
	}

	return plan.Write(e.Dir, readme, func(staged string) error {
		if err := e.saveImages(ctx, plan, staged); err != nil {
			return err
		}
		// The volumes are protected after every step that is likely to fail, because this changes the node.
		// They are protected before the directory appears, so that no cluster gets a volume that the node
		// may still erase.
		return e.protectVolumes(ctx, plan)
	})
}

func (e *export) saveImages(ctx context.Context, plan *Plan, dir string) error {
	if len(plan.Images) == 0 {
		return nil
	}
	e.Progress("saving the images that came from no registry")
	return e.runtime.SaveImages(ctx, filepath.Join(dir, ImageArchive), plan.Images)
}

func (e *export) protectVolumes(ctx context.Context, plan *Plan) error {
	var names []string
	for _, v := range plan.Volumes {
		names = append(names, v.Name)
	}
	return e.settings.Gate(e.Instance).MarkExported(ctx, e.core.PersistentVolumes(), names)
}
