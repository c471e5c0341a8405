// Package runtimehost runs an instance's private containerd: it writes the configuration, sets up
// the pod network, imports the pause and demo images, supervises the process and removes it all on
// uninstall. It is not used with an external runtime. An instance is one Holdfast node, of which a host
// may have several.
//
// Everything it creates is below the instance's root directory (containerd/, cni/,
// logs/containerd.log) or run directory, or is named after the instance ID, so other containerd,
// Docker and CNI installations are never touched. The exception is libcni's result cache, whose
// path is fixed; its file names include the network name, and thus the ID. Every containerd on a host
// also shares one default AppArmor profile; see package apparmor.
//
// containerd outlives this process, because pods must survive when the agent is stopped, killed or
// upgraded. It runs in its own session and logs to its own file. The next Run adopts it unless its
// configuration or binary has changed, in which case it is replaced while the pods keep running
// under their shims. It is identified by its command line and environment, so there is no PID file
// to go stale.
//
// Run supervises containerd with package daemon until its context is done. For each containerd
// process it probes health, follows exits, reaps orphans, frees layers and replaces hung shims, in goroutines that it waits for.
// Other goroutines, which outlast each containerd, watch the host's network and repair the pod network.
// Each pull has a goroutine that measures it, and ends with it.
//
// A damaged database of containerd is never replaced under running containers.
//
// The bundled OCI runtime is runc, although it is the largest part of a pod's start: crun cannot be built
// from a Go module, and rejects some hybrid cgroup layouts. The host's crun can be the default handler.
//
// Run may be called once. Stop and Remove do not need Run and must not overlap with it. The other
// methods may be called at any time.
package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/apparmor"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// The names of the bundled images.
const (
	PauseImage = "holdfast.local/pause:1"
	DemoImage  = "holdfast.local/demo:latest"
)

const (
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = 30 * time.Second
	// maxEarlyDeaths is how often containerd may exit before it was ever ready. After that, Run
	// gives up.
	maxEarlyDeaths = 3
	// readyTimeout allows for a first start on a slow disk. A warm start takes 0.3s.
	readyTimeout = time.Minute
	// healthPeriod is how often containerd is probed.
	healthPeriod = 10 * time.Second
	// hungLimit is how long containerd may be unresponsive before it is killed and restarted. It
	// must outlast a temporarily slow disk.
	hungLimit = time.Minute
	// lowDiskBytes is the free space below which a failed start is attributed to a full disk.
	lowDiskBytes = 1 << 20
)

// Config configures a Host. Fields without a stated default are required.
type Config struct {
	// RootDir is the absolute path of the instance's root directory.
	RootDir string
	// RunDir is the absolute path of the instance's directory below /run. It is limited to 40
	// bytes, because a shim's socket path is 66 bytes longer and must fit in 107.
	RunDir string
	// InstanceID is part of every name outside the two directories: 1 to 12 letters, digits and
	// dashes.
	InstanceID string
	// RuntimeDir is the absolute path of the bundled binaries; see FindRuntimeDir. Stop and Remove
	// do not need it.
	RuntimeDir string
	// Bridge is the name of the pods' bridge, at most 15 bytes.
	Bridge string
	// Subnet is the IPv4 range for pods; see podnet.FreeSubnet.
	Subnet netip.Prefix
	// SubnetIPv6 is the IPv6 range for pods. Default: none.
	SubnetIPv6 netip.Prefix
	// NodePorts are the TCP ports on the gateway address that pods may reach, the API's first.
	// Default: none.
	NodePorts []int
	// Access lists the networks whose hosts may connect to pods. Default: none.
	Access podnet.Access
	// CgroupParent is the parent cgroup of all pods ("/holdfast-ID"). It is used only to find and
	// kill remaining processes.
	CgroupParent string
	// Handlers are runtime handlers in addition to the bundled runc. Default: none.
	Handlers []Handler
	// PodsPerShim is how many pods may share a shim; see Interceptors. Default: DefaultPodsPerShim.
	PodsPerShim int
	// LayerStatsPeriod is how often containerd measures the files of every container. Default: 6h, which
	// suits only a kubelet that measures them itself through [NewSnapshotter].
	LayerStatsPeriod time.Duration
	// Registries and Proxy control access to registries. Default: direct, or through the proxy in the
	// environment.
	Registries registries.Access
	Proxy      registries.Proxy
	// MaxConcurrentDownloads is [registries.Config.MaxConcurrentDownloads]. Default: no limit.
	MaxConcurrentDownloads int
	// StreamingTLS serves exec, attach and port forwarding over TLS; see [Host.StreamingCertificate]. Default: without TLS,
	// which suits a kubelet that cannot be given the certificate.
	StreamingTLS bool
	// Progress, if not nil, receives a short description of each slow step. It may be called from
	// any goroutine of Run.
	Progress func(string)
	// ReportProblem, if not nil, receives containerd's current problem whenever it changes, or ""
	// on recovery. Only Run calls it.
	ReportProblem func(problem string)
	// ReportNetwork, if not nil, receives the pod network's problems whenever they change.
	ReportNetwork func([]health.Problem)
	// ReportExit, if not nil, receives the pod of a container whose exit only [Host.Interceptors] report yet. It must not block.
	ReportExit func(types.UID)
	// Log receives containerd's state changes.
	Log *slog.Logger

	// selinux is set if containers get SELinux labels. The write method detects it.
	selinux bool
}

func (c Config) withDefaults() Config {
	if c.Progress == nil {
		c.Progress = func(string) {}
	}
	if c.ReportProblem == nil {
		c.ReportProblem = func(string) {}
	}
	if c.ReportNetwork == nil {
		c.ReportNetwork = func([]health.Problem) {}
	}
	if c.ReportExit == nil {
		c.ReportExit = func(types.UID) {}
	}
	return c
}

// validate returns all validation errors of c.
func (c Config) validate() error {
	var errs []error
	for name, dir := range map[string]string{"root": c.RootDir, "run": c.RunDir} {
		if !filepath.IsAbs(dir) || filepath.Clean(dir) != dir || strings.Count(dir, "/") < 2 {
			errs = append(errs, fmt.Errorf("%s directory %q is not an absolute, clean path at least two levels deep", name, dir))
		}
	}
	errs = append(errs, CheckHandlers("handlers", c.Handlers))
	if len(c.RunDir) > 40 {
		errs = append(errs, fmt.Errorf("run directory %q is longer than 40 bytes: socket paths in it would be too long", c.RunDir))
	}
	// Stop kills every process below the cgroup parent, which it finds with a glob pattern.
	parent := c.CgroupParent
	isRoot := filepath.Clean("/"+parent) == "/"
	mayMatchOthers := strings.Contains(parent, "..") || strings.ContainsAny(parent, `*?[\`)
	if isRoot || mayMatchOthers {
		errs = append(errs, fmt.Errorf("cgroup parent %q is not a dedicated cgroup", parent))
	}
	return errors.Join(errs...)
}

// A Host runs the private containerd of one instance.
type Host struct {
	cfg   Config
	ready chan struct{} // closed by Run
	shims *shimWatcher
	pulls pulls
	// containerdPID is the process that Run has adopted or started last.
	containerdPID atomic.Int64
	// hasGarbage is set if something was removed since the last collection that freeLayers has awaited.
	hasGarbage atomic.Bool
	collecting sync.Mutex // held during such a collection
	// probeTimeout is how long a running containerd may take to respond to one request. At startup, a
	// slower containerd is replaced. Later, it is replaced only after hungLimit.
	probeTimeout time.Duration
	healthPeriod time.Duration
	hungLimit    time.Duration
	reapPeriod   time.Duration // the time between scans for orphans, hung shims and garbage
	// stopTimeout is how long containerd may take to exit before it is killed. It needs a moment to
	// close its database.
	stopTimeout time.Duration
}

// New returns a Host. It starts nothing.
func New(cfg Config) *Host {
	cfg = cfg.withDefaults()
	return &Host{
		cfg:          cfg,
		shims:        newShimWatcher(cfg),
		ready:        make(chan struct{}),
		probeTimeout: 10 * time.Second,
		healthPeriod: healthPeriod,
		hungLimit:    hungLimit,
		reapPeriod:   10 * time.Second,
		stopTimeout:  10 * time.Second,
	}
}

// Ready returns a channel that is closed once pods can be created: containerd responds, its network
// is configured and the pause image is present. It stays closed across restarts of containerd.
func (h *Host) Ready() <-chan struct{} { return h.ready }

// Endpoint returns the address of the CRI socket. It is valid before Run.
func (h *Host) Endpoint() string { return "unix://" + h.cfg.socket() }

// net returns the instance's pod network. Its marker files are in a directory that all instances
// share.
func (h *Host) net() podnet.Net {
	return podnet.Net{
		ID:         h.cfg.InstanceID,
		Bridge:     h.cfg.Bridge,
		Subnet:     h.cfg.Subnet,
		SubnetIPv6: h.cfg.SubnetIPv6,
		AgentPorts: h.cfg.NodePorts,
		Access:     h.cfg.Access,
		SharedDir:  filepath.Join(filepath.Dir(h.cfg.RunDir), podnet.Namespace()),
	}
}

// Run sets up the network, adopts or starts containerd, and keeps it running until ctx is done. It
// leaves containerd and the network in place. It returns an error if containerd never becomes
// ready; after that it restarts containerd indefinitely, with backoff.
func (h *Host) Run(ctx context.Context) error {
	hash, err := h.prepare(ctx)
	if err != nil {
		return ignoreCancel(ctx, fmt.Errorf("container runtime: %w", err))
	}

	stopWatching, err := h.watchNetwork(ctx)
	if err != nil {
		return fmt.Errorf("pod network: %w", err)
	}
	defer stopWatching()
	var previous networkState // the state before the current containerd was started
	earlyDeaths := 0
	return daemon.Supervisor{
		Name:    "containerd",
		LogFile: h.cfg.logFile(),
		Backoff: firstBackoff,
		Ensure: func(ctx context.Context) (p *daemon.Process, err error) {
			p, previous, err = h.ensure(ctx, hash)
			return p, err
		},
		Monitor: func(ctx context.Context, p *daemon.Process) error { return h.monitor(ctx, p, previous) },
		Failed: func(err error) error {
			earlyDeaths++
			if !h.isReady() && earlyDeaths >= maxEarlyDeaths {
				return fmt.Errorf("container runtime: %w", err)
			}
			h.cfg.ReportProblem(strings.ReplaceAll(err.Error(), "\n", " | ") + "; restarting it")
			return nil
		},
		Log: h.cfg.Log,
	}.Run(ctx)
}

func (h *Host) isReady() bool {
	select {
	case <-h.ready:
		return true
	default:
		return false
	}
}

// ignoreCancel returns nil instead of err if ctx is done, because a shutdown is not a failure.
func ignoreCancel(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// prepare writes the configuration and sets up the network. It returns the hash that a running
// containerd must have to be adopted.
func (h *Host) prepare(ctx context.Context) (hash string, err error) {
	if err := h.cfg.validate(); err != nil {
		return "", err
	}
	if err := h.cfg.checkBinaries(); err != nil {
		return "", err
	}
	h.cfg.warnMissingHandlers()
	if err := h.cfg.raiseOpenFiles(); err != nil {
		h.cfg.Log.Warn("cannot raise the limit on open files that containers inherit", "err", err)
	}
	h.cfg.updateAppArmorProfile(ctx)
	hash, err = h.cfg.write()
	if err != nil {
		return "", err
	}
	_, err = h.net().Ensure(ctx)
	return hash, err
}

// updateAppArmorProfile replaces an outdated default profile. If it cannot, "holdfast doctor" and
// "holdfast status" report the profile.
func (c Config) updateAppArmorProfile(ctx context.Context) {
	if !apparmor.Usable() || !apparmor.Outdated() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := apparmor.Replace(ctx, c.binary("ctr"), c.CgroupParent); err != nil {
		c.Log.Warn("cannot replace the outdated AppArmor profile", "name", apparmor.Profile, "err", err)
		return
	}
	c.Log.Info("replaced the outdated AppArmor profile", "name", apparmor.Profile)
}

// ensure adopts or starts containerd. After a start it also returns the pod networks that existed
// before.
func (h *Host) ensure(ctx context.Context, hash string) (p *daemon.Process, previous networkState, err error) {
	p, err = h.adopt(ctx, hash)
	if err != nil {
		return nil, previous, err
	}
	if p != nil {
		return p, previous, nil
	}

	previous, err = h.cfg.networkState()
	if err != nil {
		h.cfg.Log.Warn("cannot scan for leaked pod networks", "err", err)
	}
	if err := h.repairDatabase(); err != nil {
		return nil, previous, err
	}
	p, err = h.start(hash)
	if err != nil {
		return nil, previous, fmt.Errorf("start containerd: %w", err)
	}
	h.cfg.Log.Info("started the container runtime", "pid", p.PID)
	return p, previous, nil
}

// monitor makes containerd ready and maintains it until ctx is done. It kills a containerd that
// hangs; pods keep running under their shims.
func (h *Host) monitor(ctx context.Context, p *daemon.Process, previous networkState) (err error) {
	h.containerdPID.Store(int64(p.PID))
	conn, err := h.connect()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	if err = h.makeReady(ctx, conn, previous); err != nil {
		if cause := context.Cause(ctx); errors.Is(cause, daemon.ErrExited) {
			err = cause
		}
		return h.cfg.explainFailure(err)
	}
	h.cfg.ReportProblem("")

	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cri := runtimeapi.NewRuntimeServiceClient(conn)
	work.Go(func() { h.reapOrphans(ctx, cri) })
	work.Go(func() { h.watchGarbage(ctx, conn) })
	work.Go(func() { h.followEarlyExits(ctx, conn) })
	work.Go(func() { h.shims.run(ctx, cri, h.reapPeriod) })
	if err := h.watchHealth(ctx, conn); err != nil {
		return errors.Join(err, p.Signal(syscall.SIGKILL))
	}
	return nil
}

// makeReady waits for containerd, releases the networks that an earlier containerd leaked, and imports the
// bundled images.
func (h *Host) makeReady(ctx context.Context, conn *grpc.ClientConn, previous networkState) error {
	if err := awaitReady(ctx, conn, readyTimeout); err != nil {
		return err
	}
	if err := h.releaseLeaked(ctx, conn, previous); err != nil {
		h.cfg.Log.Warn("cannot release leaked pod networks; will retry when the container runtime restarts", "err", err)
	}
	if err := h.ensureImages(ctx, conn); err != nil {
		return err
	}
	if !h.isReady() {
		close(h.ready)
	}
	return nil
}
