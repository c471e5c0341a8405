// Command saver is a workload that has its data only in memory until it is stopped, as Pushgateway and Redis do.
// It appends a line to FILE at each step, and logs that line first, which kills a Go program whose standard
// output has broken.
//
//	saver serve FILE   "started"; a few seconds after SIGTERM "saved", and the exit code 0
//	saver job FILE     the same; but if an earlier run has saved, "started" and "done"
//	saver hook FILE    "hook"
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// saveTime is long enough for a shutdown that does not wait to have stopped the network and the mounts.
const saveTime = 3 * time.Second

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: saver serve|job|hook FILE")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(mode, file string) error {
	if mode == "hook" {
		return record(file, "hook")
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	earlier, _ := os.ReadFile(file) // The first run has no file.
	if err := record(file, "started"); err != nil {
		return err
	}
	if mode == "job" && strings.Contains(string(earlier), "saved") {
		return record(file, "done")
	}

	<-ctx.Done()
	<-time.After(saveTime)
	return record(file, "saved")
}

func record(file, step string) error {
	fmt.Println(step)
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, step)
	return errors.Join(err, f.Close())
}
