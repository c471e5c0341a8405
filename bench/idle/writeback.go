package main

import (
	"context"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// writebackDelay returns how long a write may take to reach its device, by the kernel's settings in vm. The data
// waits for the flusher, then ext4 commits its journal, and then the metadata waits for the flusher.
func writebackDelay(vm fs.FS) (time.Duration, error) {
	const commitInterval, centisecond = 5 * time.Second, 10 * time.Millisecond
	var flusher time.Duration
	for _, name := range []string{"dirty_expire_centisecs", "dirty_writeback_centisecs"} {
		text, err := fs.ReadFile(vm, name)
		if err != nil {
			return 0, fmt.Errorf("read the kernel's writeback settings: %w", err)
		}
		n, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			return 0, fmt.Errorf("parse vm.%s: %w", name, err)
		}
		flusher += time.Duration(n) * centisecond
	}
	return 2*flusher + commitInterval, nil
}

// rest waits until the nodes have settled, empties their journals, and then waits for the writeback delay. So the
// idle period begins as it ends: with the latest writes still in the page cache. Otherwise it could count a
// periodic write at neither end.
func rest(ctx context.Context, nodes []*idleNode, settled time.Time, writeback time.Duration) error {
	if !retry.Sleep(ctx, time.Until(settled)) {
		return ctx.Err()
	}
	for _, n := range nodes {
		if err := n.emptyJournals(ctx); err != nil {
			return fmt.Errorf("the node with %s: %w", n.idleCase, err)
		}
	}
	say("waiting %s for the host's writeback", writeback)
	if !retry.Sleep(ctx, writeback) {
		return ctx.Err()
	}
	return nil
}
