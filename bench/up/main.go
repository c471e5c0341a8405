// Command up measures a node from outside: how long `holdfast up` takes to restart, and how soon a
// pod runs. bench/node measures cold starts and resource usage.
//
// It runs the built binary in a temporary directory on free ports, uses only the API, the control
// socket and /proc, and removes the node when it is done. It prints a table.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/holdfast-dev/holdfast/bench/podlife"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench/up:", err)
		os.Exit(1)
	}
}

// options are the command's flags.
type options struct {
	bin    string
	json   string
	starts int
	pods   int
	bursts int
	build  bool
	events bool
	life   bool

	updates     int
	deployments int
	edits       int

	baseline string
	profile  string
}

func run(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var o options
	flag.StringVar(&o.bin, "bin", "bin/holdfast", "the binary to measure")
	flag.StringVar(&o.json, "json", "", "file to write every single number to, as JSON")
	flag.IntVar(&o.starts, "starts", 5, "how many restarts of each kind")
	flag.IntVar(&o.pods, "pods", 20, "how many pods to start, one at a time")
	flag.IntVar(&o.bursts, "bursts", 3, fmt.Sprintf("how often to start %d pods at once", manyPods))
	flag.BoolVar(&o.build, "build", false, "time builds of the binary too, the first with an empty cache: about eight minutes")
	flag.BoolVar(&o.events, "events", false, "measure only how soon the API reports a terminated container, -pods times")
	flag.BoolVar(&o.life, "podlife", false, "only print measurements of the pod lifecycle: one at a time, bursts, a full node")
	flag.IntVar(&o.updates, "updates", 0, "measure only how soon a changed ConfigMap reaches a pod, this many times")
	flag.IntVar(&o.deployments, "deployments", 0, "measure only how soon a new Deployment responds through its Service, this many times")
	flag.IntVar(&o.edits, "edits", 0, "measure only what an edit costs the agent among few and many applications, this many times")
	flag.StringVar(&o.baseline, "baseline", "", "measure only what a pod's start costs the agent, beside this `binary`, in -bursts bursts")
	flag.StringVar(&o.profile, "profile", "", "write a CPU profile to this `file`: of one more burst with -baseline, or of the last edit with -edits")
	flag.Parse()
	if o.starts < 1 || o.pods < 1 || o.bursts < 1 {
		return errors.New("-starts, -pods and -bursts must be at least 1")
	}
	var err error
	if o.bin, err = filepath.Abs(o.bin); err != nil {
		return err
	}

	if o.events {
		d, err := events(ctx, o)
		if err != nil {
			return err
		}
		fmt.Fprint(os.Stdout, d.table())
		return nil
	}
	if o.updates > 0 {
		took, err := updates(ctx, o)
		if err != nil {
			return err
		}
		fmt.Fprint(os.Stdout, updatesTable(took))
		return nil
	}
	if o.deployments > 0 {
		table, err := deployments(ctx, o)
		if err != nil {
			return err
		}
		fmt.Fprint(os.Stdout, table)
		return nil
	}
	if o.edits > 0 {
		table, err := editCosts(ctx, o)
		if err != nil {
			return err
		}
		fmt.Fprint(os.Stdout, table)
		return nil
	}
	if o.baseline != "" {
		table, err := startCosts(ctx, o)
		if err != nil {
			return err
		}
		fmt.Fprint(os.Stdout, table)
		return nil
	}
	if o.life {
		l, err := life(ctx, o)
		if err != nil {
			return err
		}
		fmt.Fprint(os.Stdout, podlife.Table(l, nil))
		return nil
	}
	r, err := measure(ctx, o)
	if err != nil {
		return err
	}
	fmt.Fprint(os.Stdout, r.markdown())
	if o.json != "" {
		data, err := json.MarshalIndent(r, "", "  ")
		if err != nil {
			return err
		}
		if err := os.WriteFile(o.json, append(data, '\n'), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// say prints a progress message for the user.
func say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
}
