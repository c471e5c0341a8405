// Package hostpaths makes a standalone node's directories available at the paths where log collectors,
// CSI drivers and device plugins expect a kubelet's.
//
// /var/log/pods and /var/log/containers become bind mounts, which a pod that mounts only /var/log can
// see. The entries of /var/lib/kubelet become symlinks, because a bind mount would duplicate the mount
// of every volume. Both are claimed only when a pod uses them, and only if no other kubelet does. The
// file system itself is the record of who owns them.
//
// The package starts no goroutines, and its methods are safe for concurrent use, also by several nodes.
package hostpaths

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// The standard paths are those of upstream's kubelet.
const (
	varLog         = "/var/log"
	varLibKubelet  = "/var/lib/kubelet"
	podLogs        = varLog + "/pods"
	containerLinks = varLog + "/containers"
)

// Config names a node's own directories, as absolute paths.
type Config struct {
	// KubeletDir is the kubelet's root directory.
	KubeletDir string
	// LogDir contains the directories pods and containers.
	LogDir string
}

// An area is a set of standard paths that one node owns as a whole.
type area interface {
	// covers reports whether a hostPath volume uses the area.
	covers(path string) bool
	// claim makes the area's standard paths lead to the node's own directories. It returns an *inUseError
	// if the area belongs to another kubelet.
	claim() error
	// substitute names the node's own paths, which a pod can use instead of the area. It is for hints.
	substitute() string
}

// An inUseError names a path that shows that another kubelet uses an area, or has used it.
type inUseError struct{ path string }

func (e *inUseError) Error() string { return e.path + " belongs to another kubelet or node" }

// Paths manages the standard paths for one node.
type Paths struct {
	logs    logArea
	kubelet kubeletArea

	mu          sync.Mutex
	claimErrors map[area]error // the result of the last claim of each area
}

// New returns Paths that have changed nothing yet.
func New(cfg Config) *Paths { return newIn("/", cfg) }

// newIn is New for a host whose root directory is host.
func newIn(host string, cfg Config) *Paths {
	kubelet := kubeletArea{standard: filepath.Join(host, varLibKubelet), own: cfg.KubeletDir}
	logs := logArea{standard: filepath.Join(host, varLog), own: cfg.LogDir}
	return &Paths{logs: logs, kubelet: kubelet, claimErrors: map[area]error{}}
}

func (p *Paths) areas() []area { return []area{p.logs, p.kubelet} }

// IsStandard reports whether [Paths.Prepare] may create a path.
func IsStandard(hostPath string) bool {
	return slices.ContainsFunc(New(Config{}).areas(), func(a area) bool { return a.covers(filepath.Clean(hostPath)) })
}

// Prepare claims the standard paths that a hostPath volume needs, if any. After a failure the volume
// gets whatever the host has there, and Problems reports that.
func (p *Paths) Prepare(hostPath string) {
	for _, a := range p.areas() {
		if a.covers(filepath.Clean(hostPath)) {
			p.mu.Lock()
			p.claimErrors[a] = a.claim()
			p.mu.Unlock()
		}
	}
}

// ClaimLogs claims the paths of logs, for a collector that runs on the host.
func (p *Paths) ClaimLogs() error { return p.logs.claim() }

// Release removes everything that a node with this configuration has claimed.
func (p *Paths) Release() error {
	if err := errors.Join(p.logs.release(), p.kubelet.release()); err != nil {
		return fmt.Errorf("release the standard paths: %w", err)
	}
	return nil
}

// Problems returns a warning for each of the pods that uses a path that the node could not claim. It
// calls pods only if there is such a path.
func (p *Paths) Problems(pods func() []*v1.Pod) []health.Problem {
	var problems []health.Problem
	for _, a := range p.areas() {
		p.mu.Lock()
		err := p.claimErrors[a]
		p.mu.Unlock()
		if err == nil {
			continue
		}
		hint := shellword.Remedyf("in the pod, use %s instead", a.substitute())
		if inUse, ok := errors.AsType[*inUseError](err); ok {
			hint += shellword.Remedyf("; or, if that other kubelet is gone for good, move %s away and create the pod again", inUse.path)
		}
		for _, pod := range pods() {
			i := slices.IndexFunc(pod.Spec.Volumes, func(v v1.Volume) bool {
				return v.HostPath != nil && a.covers(filepath.Clean(v.HostPath.Path))
			})
			hasFinished := pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
			if i < 0 || hasFinished {
				continue
			}
			problems = append(problems, health.Problem{
				Code:     health.StandardPathUnavailable,
				Severity: health.Warning,
				Object:   health.Pod(pod.Namespace, pod.Name),
				Field:    fmt.Sprintf("spec.volumes[%d].hostPath", i),
				Message:  fmt.Sprintf("%s does not lead to this node's files: %v", pod.Spec.Volumes[i].HostPath.Path, err),
				Hint:     hint,
			})
		}
	}
	return problems
}

// sameFile reports whether two paths lead to the same existing file.
func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// checkEmpty returns an *inUseError unless path is missing or an empty directory.
func checkEmpty(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.IsDir() {
		if entries, err := os.ReadDir(path); len(entries) == 0 {
			return err
		}
	}
	return &inUseError{path}
}

// locked creates a directory, and calls f with a lock on it that excludes other nodes.
func locked(dir string, f func() error) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	file, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", dir, err)
	}
	return f()
}
