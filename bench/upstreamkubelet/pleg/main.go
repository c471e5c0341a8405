// Command pleg compares the pod lifecycle event generator with upstream's: relists of in-memory
// runtimes, events while the receiver is blocked, and the idle cost of both ends of the runtime's
// socket.
//
// Both sides see the same pods change in the same way. Their relists alternate in one process, and
// the minimum is reported: on a shared host, any excess is noise from other processes. Idle costs
// are measured in one process per side.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/klog/v2"

	"github.com/holdfast-dev/holdfast/bench/page"
)

// progress receives progress messages for the user.
var progress = os.Stderr

func main() {
	klog.SetLogger(logr.Discard()) // upstream logs each event that it drops
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench/pleg:", err)
		os.Exit(1)
	}
}

// options are the command's flags.
type options struct {
	page   string
	rounds int
	settle time.Duration
	idle   time.Duration
	side   string
}

func run(ctx context.Context) error {
	var o options
	flag.StringVar(&o.page, "page", "", "Markdown page to write the tables into; empty: none")
	flag.IntVar(&o.rounds, "rounds", 11, "how often each relist is measured; the least counts")
	flag.DurationVar(&o.settle, "settle", 4*time.Minute, "how long both sides run before they count as idle")
	flag.DurationVar(&o.idle, "idle", 3*time.Minute, "how long idle sides are watched")
	flag.StringVar(&o.side, "idle-side", "", "of use to the command itself: measure one side, and print the CPU time of a minute")
	flag.Parse()
	if o.side != "" {
		return idleSide(ctx, o)
	}

	var text strings.Builder
	idle, err := startIdle(ctx, o)
	if err != nil {
		return err
	}
	if err := idle.table(&text); err != nil {
		return err
	}
	if err := relists(ctx, &text, o.rounds); err != nil {
		return err
	}
	if err := bursts(ctx, &text); err != nil {
		return err
	}
	fmt.Print(text.String())
	if o.page == "" {
		return nil
	}
	return page.Replace(o.page, "pleg", text.String())
}
