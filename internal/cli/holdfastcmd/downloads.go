package holdfastcmd

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// downloadInterval is the time between two lines about a download.
const downloadInterval = 5 * time.Second

type downloadLister interface {
	Downloads(context.Context) (control.Downloads, error)
}

// followDownloads prints the downloads of some applications until stop is called. It calls arriving each time
// that they wait for a download while bytes arrive.
func followDownloads(ctx context.Context, node downloadLister, names func() []string, w io.Writer, arriving func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var follower sync.WaitGroup
	follower.Go(func() {
		for retry.Sleep(ctx, downloadInterval) {
			all, err := node.Downloads(ctx)
			if err != nil {
				continue // The agent is restarting, or is of a release without this request.
			}
			awaited := all.For(names()...)
			for _, d := range awaited {
				fmt.Fprintln(w, nodeview.DownloadLine(d))
			}
			if len(awaited) > 0 && all.Arriving() {
				arriving()
			}
		}
	})
	return func() {
		cancel()
		follower.Wait()
	}
}

// awaitedNames returns the names of the awaited applications. It is safe for concurrent use.
func (w *waiter) awaitedNames() (names []string) {
	if apps := w.awaited.Load(); apps != nil {
		for _, app := range *apps {
			names = append(names, app.Name)
		}
	}
	return names
}

// limit returns a context that ends with the cause [context.DeadlineExceeded] after a timeout, unless that
// is 0. It prints the awaited downloads until stop is called.
func (w *waiter) limit(ctx context.Context, timeout time.Duration) (limited context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() {
		if timeout > 0 {
			cancel(context.DeadlineExceeded)
		}
	})
	stopFollowing := followDownloads(ctx, w.node, w.awaitedNames, w.progress, func() {
		if !w.fixedTimeout {
			timer.Reset(timeout)
		}
	})
	return ctx, func() {
		stopFollowing()
		timer.Stop()
		cancel(nil)
	}
}
