package clusternode

import (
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
	"github.com/holdfast-dev/holdfast/internal/kubelet"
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

// CheckHandover describes what would prevent this node from replacing the upstream kubelet with all
// pods undisturbed. It reads the root directory, the static pod manifests, the API server's version
// and the node's pods in the API, and changes nothing. With an error, the findings are incomplete.
func (c *Config) CheckHandover(ctx context.Context) (findings []string, err error) {
	if _, err := os.ReadDir(c.Root); errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w: %w: run the command as root", ErrNoUpstream, err)
	}
	if !handover.UsedByUpstream(c.Root) {
		return nil, fmt.Errorf("%w in %s: pass its --root-dir", ErrNoUpstream, c.Root)
	}
	for _, err := range flatten(preflight.CheckRootDir(c.Root)) {
		findings = append(findings, "the kubelet would not start: "+err.Error())
	}
	static, err := c.staticPods(slog.New(slog.DiscardHandler))
	if err != nil {
		return findings, err
	}
	checkManifest := kubelet.NewCheck(c.Name, c.Kubelet.AllowedUnsafeSysctls...)
	staticFindings, errStatic := handover.CheckStaticPods(static, checkManifest, c.Kubelet.PodLogsDir)
	clusterFindings, errCluster := c.checkCluster(ctx)
	return slices.Concat(findings, staticFindings, clusterFindings), errors.Join(errStatic, errCluster)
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
