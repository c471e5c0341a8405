package clusternode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/clusternode/certmanager"
	"github.com/holdfast-dev/holdfast/internal/clusternode/handover"
	"github.com/holdfast-dev/holdfast/internal/clusternode/preflight"
	"github.com/holdfast-dev/holdfast/internal/clusternode/skew"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
)

// adoptUpstream makes the kubelet continue from the state of an upstream kubelet, if one has used
// the root directory.
func (c *Config) adoptUpstream(cfg *kubelet.Config) error {
	if !handover.UsedByUpstream(c.Root) {
		return nil
	}
	static, err := c.staticPods(c.Log.With("component", "handover"))
	if err != nil {
		return err
	}
	cfg.AdoptedUID = static.Adopt
	// Upstream writes its device checkpoint to the device plugin directory, whatever its root directory.
	cfg.DeviceCheckpointDir = c.DevicePluginDir
	return nil
}

func (c *Config) staticPods(log *slog.Logger) (*handover.StaticPods, error) {
	return handover.NewStaticPods(handover.StaticConfig{
		Root:      c.Root,
		Node:      c.Name,
		Path:      c.Kubelet.StaticPodPath,
		URL:       c.Kubelet.StaticPodURL,
		StateFile: filepath.Join(c.Root, stateDir, "adopted-pods.json"),
	}, log)
}

// ErrNoUpstream is returned by CheckHandover if there is no upstream kubelet to replace.
var ErrNoUpstream = errors.New("found no state of an upstream kubelet")

// handoverTimeout limits the API requests of CheckHandover.
const handoverTimeout = 30 * time.Second

// CheckHandover describes what would happen to the pods if this node replaced the upstream kubelet. It reads the
// root directory, the static pod manifests and their URL, the API server's version and the node's pods in the API,
// and changes nothing. With an error, the report is incomplete.
func (c *Config) CheckHandover(ctx context.Context) (handover.Report, error) {
	if _, err := os.ReadDir(c.Root); errors.Is(err, fs.ErrPermission) {
		return handover.Report{}, fmt.Errorf("%w: %w: run the command as root", ErrNoUpstream, err)
	}
	if !handover.UsedByUpstream(c.Root) {
		return handover.Report{}, fmt.Errorf("%w in %s: pass its --root-dir", ErrNoUpstream, c.Root)
	}
	var rootFindings []string
	for _, err := range flatten(preflight.CheckRootDir(c.Root)) {
		rootFindings = append(rootFindings, "the kubelet would not start: "+err.Error())
	}
	report, errStatic := c.checkStaticPods(ctx)
	clusterFindings, errCluster := c.checkCluster(ctx)
	report.Findings = slices.Concat(rootFindings, report.Findings, clusterFindings)
	return report, errors.Join(errStatic, errCluster)
}

func (c *Config) checkStaticPods(ctx context.Context) (handover.Report, error) {
	static, err := c.staticPods(slog.New(slog.DiscardHandler))
	if err != nil {
		return handover.Report{}, err
	}
	dir, err := c.readStaticPodPath()
	if err != nil {
		return handover.Report{}, fmt.Errorf("read staticPodPath: %w", err)
	}
	url, err := c.readStaticPodURL(ctx)
	if err != nil {
		return handover.Report{}, fmt.Errorf("read staticPodURL: %w", err)
	}
	return handover.CheckStaticPods(static, []handover.Source{dir, url}, c.Kubelet.PodLogsDir)
}

// readStaticPodPath reads the directory once, as the node would.
func (c *Config) readStaticPodPath() (handover.Source, error) {
	if _, err := os.Lstat(c.Kubelet.StaticPodPath); errors.Is(err, fs.ErrNotExist) {
		return handover.Source{}, nil
	}
	set, _, err := manifestdir.Read(manifestdir.ReadConfig{
		Dir:        c.Kubelet.StaticPodPath,
		AllowFile:  true,
		OtherNames: c.otherNames(),
		Parser:     manifest.New().Lenient(),
		Check:      kubelet.NewClusterCheck(c.Name, staticpod.SourceFile, c.Kubelet.AllowedUnsafeSysctls),
	})
	return handover.Source{Name: staticpod.SourceFile, Documents: set.Documents, Problems: set.Problems, Ignored: set.Ignored}, err
}

// readStaticPodURL requests the URL once, as the node would.
func (c *Config) readStaticPodURL(ctx context.Context) (handover.Source, error) {
	if c.Kubelet.StaticPodURL == "" {
		return handover.Source{}, nil
	}
	polling, stop := context.WithCancel(ctx)
	defer stop()
	var first manifesturl.Set
	url, err := manifesturl.New(manifesturl.Config{
		Source: urlSource(c.Kubelet),
		Node:   c.Name,
		Parser: manifest.New().Lenient(),
		Check:  kubelet.NewClusterCheck(c.Name, staticpod.SourceHTTP, c.Kubelet.AllowedUnsafeSysctls),
		Log:    slog.New(slog.DiscardHandler),
		Publish: func(_ context.Context, set manifesturl.Set) {
			first = set
			stop()
		},
	})
	if err == nil {
		err = url.Run(polling)
	}
	return handover.Source{Name: staticpod.SourceHTTP, Documents: first.Documents, Problems: first.Problems}, cmp.Or(err, ctx.Err())
}

// checkCluster checks the version of the control plane, and the node's pods in the API.
func (c *Config) checkCluster(ctx context.Context) ([]string, error) {
	if c.Kubeconfig == "" {
		return nil, nil
	}
	config, _, err := certmanager.LoadKubeconfig(c.Kubeconfig)
	if err != nil {
		return nil, err
	}

	config.QPS = -1 // The requests are sequential, so they need no rate limit.
	client, err := kubeapi.New(config)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()

	server, err := client.ServerVersion(ctx)
	if err != nil {
		return nil, err
	}
	findings, err := handover.CheckPods(ctx, client, c.Name)
	if unsupported := skew.Check(server); unsupported != nil {
		findings = append(findings, unsupported.Error())
	}
	return findings, err
}
