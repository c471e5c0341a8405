package standalone

import (
	"context"
	"crypto/rand"
	"os"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// nextStartTimeout bounds the checks of running pods, so that a hung runtime leaves time for the rest
// of [node.evaluate].
const nextStartTimeout = 2 * time.Second

// nextStartProblems returns warnings about pods that run now, but whose next start would fail
// or would use other configuration values.
func (n *node) nextStartProblems(ctx context.Context, objects *workloads.Objects) []health.Problem {
	ctx, cancel := context.WithTimeout(ctx, nextStartTimeout)
	defer cancel()
	problems := n.kubelet.NextStartProblems(ctx, func(handler string) error {
		return runtimehost.CheckHandlerProgram(n.cfg.RuntimeHandlers, handler)
	})
	// The kubelet says more plainly that a pod's service account is missing, for example.
	for _, p := range n.replacements.Problems(ctx, objects) {
		if !slices.ContainsFunc(problems, func(other health.Problem) bool { return other.Code == p.Code && other.Object == p.Object }) {
			problems = append(problems, p)
		}
	}
	return problems
}

// loadFingerprintKey returns the key with which containers record the values of their ConfigMaps and
// Secrets. The key never reaches a disk: like the containers, it outlives the agent but not a reboot.
func (e *environment) loadFingerprintKey() []byte {
	path := e.in.Run("fingerprint.key")
	if key, err := os.ReadFile(path); err == nil && len(key) > 0 {
		return key
	}
	key := []byte(rand.Text())
	if err := atomicfile.Write(path, key, 0o600); err != nil {
		e.log.Warn("cannot store the fingerprint key; the next agent will not notice changed ConfigMaps and Secrets of running pods", "err", err)
	}
	return key
}
