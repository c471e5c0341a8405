package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// An idleCase is what an idle node runs.
type idleCase struct {
	pods  int
	files int // in the writable layer of one container
	// inUse adds git, a chart, exec probes, an operator, an access log, and a CronJob and backups that do not come due.
	inUse bool
	// hourly runs the CronJob and a backup once in the period.
	hourly bool
}

func inUseCase() idleCase { return idleCase{pods: manyPods, inUse: true, hourly: true} }

func (c idleCase) String() string {
	switch {
	case c.hourly:
		return fmt.Sprintf("%d pods in use", c.pods)
	case c.inUse:
		return fmt.Sprintf("%d pods in use, without hourly work", c.pods)
	case c.files > 0:
		return fmt.Sprintf("%d pods, %d files in one", c.pods, c.files)
	default:
		return fmt.Sprintf("%d pods", c.pods)
	}
}

// An idleNode has its root directory on a block device of its own, so that the filesystem's journal and
// metadata count as its writes.
type idleNode struct {
	*node
	idleCase idleCase

	peers     sync.WaitGroup // the node's servers and clients
	stopPeers context.CancelFunc
	peerErr   atomic.Pointer[error] // why the first peer ended
}

// startIdle starts a node and waits until it serves. The caller calls remove.
func startIdle(ctx context.Context, binary string, c idleCase) (*idleNode, error) {
	base, err := newNode(binary, c.pods)
	if err != nil {
		return nil, err
	}
	n := &idleNode{node: base, idleCase: c}
	ctx, n.stopPeers = context.WithCancel(ctx)
	if err := n.setUp(ctx, binary); err != nil {
		return nil, errors.Join(err, n.remove())
	}
	return n, nil
}

func (n *idleNode) setUp(ctx context.Context, binary string) (err error) {
	if err := n.start(ctx, binary, true); err != nil {
		return err
	}
	var apps []string
	var settings string
	if !n.idleCase.inUse {
		apps = applications(n.pods)
	} else if settings, err = n.serveRepositories(ctx); err != nil {
		return err
	}
	if err := n.configure(apps, settings); err != nil {
		return err
	}
	if err := n.await(ctx, n.checkServes); err != nil {
		return err
	}
	switch {
	case n.idleCase.inUse:
		return n.startClients(ctx)
	case n.idleCase.files > 0:
		return n.createFiles()
	default:
		return nil
	}
}

// spawn runs a server or a client. If it ends early, its error fails the measurement.
func (n *idleNode) spawn(peer func() error) {
	n.peers.Go(func() {
		err := peer()
		n.peerErr.CompareAndSwap(nil, &err)
	})
}

func (n *idleNode) remove() error {
	n.stopPeers()
	defer n.peers.Wait()
	return n.node.remove()
}

// createFiles creates empty files in the writable layer of one container.
func (n *idleNode) createFiles() error {
	const filesPerDir = 200
	pid, err := n.containerProcess()
	if err != nil {
		return err
	}
	cache := fmt.Sprintf("/proc/%d/root/cache", pid)
	for i := range n.idleCase.files {
		dir := filepath.Join(cache, strconv.Itoa(i/filesPerDir))
		if i%filesPerDir == 0 {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return err
			}
		}
		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o644); err != nil {
			return err
		}
	}
	// With relatime, the first read of a changed directory writes its inode. If that read were the node's,
	// it could fall into the period, and would count as if it recurred in every period.
	return filepath.WalkDir(cache, func(_ string, _ fs.DirEntry, err error) error { return err })
}

// containerProcess returns a process of one of the node's application containers.
func (n *idleNode) containerProcess() (int, error) {
	names, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return 0, err
	}
	for _, file := range names {
		dir := filepath.Dir(file)
		command, _ := os.ReadFile(file)                        // the process may have exited
		cgroup, _ := os.ReadFile(filepath.Join(dir, "cgroup")) // likewise
		if strings.HasSuffix(string(command), "demo\x00serve\x00") && strings.Contains(string(cgroup), n.host.Cgroup+"/") {
			return strconv.Atoi(filepath.Base(dir))
		}
	}
	return 0, errors.New("no container runs")
}

// measure observes the node for a period, and then checks that it still works. It measures the CPU and
// the wake-ups only during the first cpuPeriod.
//
// The period begins and ends with a sync. So a write counts in the period in which the node made it, however
// long the kernel would have kept it in the page cache.
func (n *idleNode) measure(ctx context.Context, cpuPeriod, period time.Duration) (cost, error) {
	if err := n.syncDisks(); err != nil {
		return cost{}, err
	}
	before, err := n.read()
	if err != nil {
		return cost{}, err
	}
	if n.idleCase.hourly {
		if err := n.runHourlyWork(ctx, "measured", "--scheduled"); err != nil {
			return cost{}, err
		}
	}
	if !retry.Sleep(ctx, time.Until(before.at.Add(cpuPeriod))) {
		return cost{}, ctx.Err()
	}
	early, err := n.read()
	if err != nil {
		return cost{}, err
	}
	if !retry.Sleep(ctx, time.Until(before.at.Add(period))) {
		return cost{}, ctx.Err()
	}
	if err := n.syncDisks(); err != nil {
		return cost{}, err
	}
	after, err := n.read()
	if err != nil {
		return cost{}, err
	}
	if err := n.checkServes(ctx); err != nil {
		return cost{}, fmt.Errorf("the node with %s, after the idle period: %w", n.idleCase, err)
	}
	if err := n.peerErr.Load(); err != nil {
		return cost{}, *err
	}
	used := after.since(before).withCPUOf(early.since(before))
	used.idleCase = n.idleCase
	// The flushes of the last sync are not the node's.
	used.counts[flushCount]--
	used.counts[logFlushCount]--
	return used, nil
}
