package standalone

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/lastgood"
	"github.com/holdfast-dev/holdfast/internal/standalone/serving"
)

// Component names, as they appear in the status report.
const (
	componentRuntime   = "containerd"
	componentAPI       = "api"
	componentManifests = "manifests"
	componentKubelet   = "kubelet"

	componentManifestURL = "manifest URL" // only if configured
)

// An environment has the settings and facilities that all components of a node are created from. Its
// fields do not change.
type environment struct {
	cfg nodeconfig.Config
	// last is the configuration that the last start saved. It is zero at the first start.
	last nodeconfig.Config
	// in is the node's root directory and identity.
	in *instance.Instance

	// address is the address at which pods reach the node.
	address      netip.Addr
	serviceRange nodeconfig.CIDRs
	started      time.Time

	// afterUnplannedReboot is set if the host restarted while the last agent was still running.
	afterUnplannedReboot bool

	settingsChecker *lastgood.Checker

	status  *control.StatusRegistry
	metrics *prometheus.Registry
	log     *slog.Logger
}

// newEnvironment prepares the root directory and the process for a start with cfg. previous
// describes the last agent, and may be zero.
func newEnvironment(cfg nodeconfig.Config, in *instance.Instance, previous lastrun.Record) (*environment, error) {
	if err := createDirs(cfg, in); err != nil {
		return nil, err
	}
	if err := closeManifestDir(in); err != nil { // A start needs no successful write.
		cfg.Log.Warn("cannot close the manifest directory to other users", "err", err)
	}
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	if err := nodeconfig.CheckName(in, last, cfg); err != nil {
		return nil, err
	}
	serviceRange, err := nodeconfig.LoadServiceRange(in)
	if err != nil {
		return nil, err
	}
	components := []string{componentRuntime, componentAPI, componentManifests, componentKubelet}
	if cfg.ManifestURL.IsSet() {
		components = append(components, componentManifestURL)
	}
	e := &environment{
		cfg:             cfg,
		last:            last,
		in:              in,
		address:         in.Gateway(),
		serviceRange:    serviceRange,
		started:         time.Now(),
		settingsChecker: lastgood.NewChecker(cfg),
		status:          control.NewStatusRegistry(components...),
		metrics:         prometheus.NewRegistry(),
		log:             cfg.Log,

		afterUnplannedReboot: previous.EndedWithHost(),
	}
	if e.externalRuntime() { // An external runtime has no bridge of Holdfast's, and so no gateway address.
		e.address = serving.Uplink()
	}
	componentmetrics.Register(e.metrics)
	if err := e.reportChangedSettings(); err != nil {
		return nil, err
	}
	ownAddress := netip.PrefixFrom(e.address, e.address.BitLen())
	return e, bypassProxy(ownAddress, in.Subnet, in.SubnetIPv6, serviceRange.IPv4, serviceRange.IPv6)
}

// externalRuntime reports whether the user manages the container runtime, and with it the pod
// network.
func (e *environment) externalRuntime() bool { return e.cfg.ContainerRuntimeEndpoint != "" }

// isFallback reports whether the node runs with its last good settings, and so must prune and erase
// nothing.
func (e *environment) isFallback() bool { return e.cfg.Fallback != nil }

// saveSettings records the settings of this start, with the ports that it has bound.
func (e *environment) saveSettings(apiPort, kubeletPort int) error {
	running := e.cfg
	if e.isFallback() { // The settings that have failed must not replace the last good settings.
		running = e.cfg.Fallback.Good
	}
	running.APIPort = &apiPort
	running.KubeletPort = &kubeletPort
	if err := lastgood.Retain(e.in, e.last, running); err != nil {
		return fmt.Errorf("retain the last good settings: %w", err)
	}
	return nodeconfig.Save(e.in, running)
}

// logger returns the logger of a component.
func (e *environment) logger(component string) *slog.Logger {
	return e.log.With("component", component)
}

func createDirs(cfg nodeconfig.Config, in *instance.Instance) error {
	for path, mode := range map[string]os.FileMode{
		in.Path("logs", "pods"): 0o755,
		in.PodsDir():            0o750,
		in.Path("state"):        0o700,
		in.Run():                0o711,
		in.Path(imagesDir):      0o755,
	} {
		if err := os.MkdirAll(path, mode); err != nil {
			return fmt.Errorf("create the node's directories: %w", err)
		}
	}
	return createManifestDir(cfg.ManifestDir, in)
}

// reportChangedSettings reports the differences from the last start, and warns of flags that this
// start may have lost by accident.
func (e *environment) reportChangedSettings() error {
	if e.isFallback() {
		e.log.Error("cannot use the present settings; starting with the last good ones", "err", e.cfg.Fallback.Cause)
		return nil
	}
	differences, err := nodeconfig.Differences(e.last, e.cfg)
	if err != nil || len(differences) == 0 {
		return err
	}
	for _, d := range differences {
		e.cfg.Progress("a setting has changed: before, the node ran with " + d)
	}
	e.log.Info("settings changed since the last start", "from", strings.Join(differences, "; "))

	var warnings []health.Problem
	for _, flag := range e.cfg.Invocation.Omitted(e.last.Invocation) {
		if name, _, _ := strings.Cut(flag, "="); name == "--manifest-url" || name == "--manifest-repository" {
			flag = name // The value may contain credentials.
		}
		warnings = append(warnings, health.Problem{
			Code:     health.FlagOmitted,
			Severity: health.Warning,
			Message:  "the last start had " + flag + ", and this one does not",
			Hint:     `start the node with that flag again; if the change is intended, "holdfast restart" clears this warning`,
		})
	}
	e.status.SetProblems("settings", warnings)
	return nil
}
