package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

var errHung = errors.New("containerd is not responding")

// watchHealth probes containerd until ctx is done. It returns errHung once containerd has been
// unresponsive for hungLimit.
func (h *Host) watchHealth(ctx context.Context, conn *grpc.ClientConn) error {
	tick := notify.NewTicker(h.healthPeriod)
	defer tick.Stop()
	lastResponse := time.Now()
	healthy := true
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		start := time.Now()
		err := probe(ctx, conn, h.probeTimeout)
		silence := time.Since(lastResponse).Round(time.Second)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			if !healthy {
				h.cfg.Log.Info("the container runtime is responding again", "duration", silence)
				h.cfg.ReportProblem("")
			}
			lastResponse = start
			healthy = true
		case silence >= h.hungLimit:
			return fmt.Errorf("%w since %s, although it is running: %w", errHung, lastResponse.UTC().Format(time.RFC3339), err)
		case healthy:
			h.cfg.Log.Warn("the container runtime is not responding", "err", err)
			h.cfg.ReportProblem(fmt.Sprintf("not responding since %s; it will be restarted after %s, and pods keep running",
				lastResponse.UTC().Format(time.RFC3339), h.hungLimit))
			healthy = false
		}
	}
}

// probe requests the runtime's status, which involves no disk I/O. Any response counts as success,
// even an error.
func probe(ctx context.Context, conn *grpc.ClientConn, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := runtimeapi.NewRuntimeServiceClient(conn).Status(ctx, &runtimeapi.StatusRequest{}, grpc.WaitForReady(true))
	if ctx.Err() == nil {
		return nil // an error is still a response
	}
	return err
}

// diskFullHint returns a message suffix that names a directory of containerd whose filesystem is
// full, or "". containerd cannot log that condition itself.
func (c Config) diskFullHint() shellword.Remedy {
	for _, dir := range []string{c.containerdDir(), c.RunDir, filepath.Dir(c.logFile())} {
		var st unix.Statfs_t
		if err := unix.Statfs(dir, &st); err != nil {
			continue
		}
		switch {
		case int64(st.Bavail*uint64(st.Bsize)) < lowDiskBytes:
			return shellword.Remedyf("; there is no space left in %s", dir)
		case st.Files > 0 && st.Ffree == 0:
			return shellword.Remedyf("; there are no inodes left in %s", dir)
		}
	}
	return ""
}
