package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// demoArchive is the demo image's file in the working directory.
const demoArchive = "demo.tar"

// startDaemon starts a process that logs to a file in the working directory, and reports its exit
// to fail.
func startDaemon(ctx context.Context, fail context.CancelCauseFunc, binary string, args ...string) error {
	name := filepath.Base(binary)
	log, err := os.Create(name + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		_ = cmd.Wait() // any exit is a failure
		fail(fmt.Errorf("%s exited: %s", name, cmd.ProcessState))
	}()
	return nil
}

// output runs a command and returns its standard output.
func output(ctx context.Context, binary string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", filepath.Base(binary), strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

// exportDemo writes demoArchive, so that the peers run the image that Holdfast bundles.
func exportDemo(ctx context.Context, holdfast string) error {
	archive, err := output(ctx, holdfast, "image", "export", "demo")
	if err != nil {
		return err
	}
	return os.WriteFile(demoArchive, archive, 0o600)
}

// logTails returns the ends of the daemons' logs, which are removed with the host.
func logTails() string {
	const size = 2 << 10
	files, _ := filepath.Glob("*.log") // the pattern is valid
	var b strings.Builder
	for _, file := range files {
		if data, err := os.ReadFile(file); err == nil {
			fmt.Fprintf(&b, "--- end of %s\n%s\n", file, data[max(0, len(data)-size):])
		}
	}
	return b.String()
}
