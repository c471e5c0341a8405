package runtimehost

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"time"
)

// tryTimeout bounds one binary in Try. It allows for a slow disk.
const tryTimeout = 30 * time.Second

// Try returns an error if the runtime in dir is incomplete, if one of its binaries cannot run on this
// host, or if containerd rejects the configuration with these handlers. It starts no daemon, and does
// not affect a running containerd.
func Try(ctx context.Context, dir string, handlers []Handler) error {
	c := Config{RuntimeDir: dir, RootDir: "/nonexistent/root", RunDir: "/nonexistent/run", Handlers: handlers}
	if err := c.checkBinaries(); err != nil {
		return err
	}

	const restrictOOMScore = false
	config, err := c.render(restrictOOMScore)
	if err != nil {
		return err
	}

	for _, argv := range [][]string{
		{"containerd", "--config", "/dev/stdin", "config", "dump"},
		{bundledShim, "-v"},
		{"runc", "--version"},
		// Without the variables of CNI, a plugin prints its version.
		{"cni/bridge"},
		{"cni/host-local"},
		{"cni/portmap"},
	} {
		if err := tryBinary(ctx, c.binary(argv[0]), argv[1:], config); err != nil {
			return fmt.Errorf("the bundled %s does not run: %w", argv[0], err)
		}
	}
	return nil
}

func tryBinary(ctx context.Context, path string, args []string, input []byte) error {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = []string{}
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	if message := bytes.TrimSpace(stderr.Bytes()); err != nil && len(message) > 0 {
		return fmt.Errorf("%w: %.500s", err, message)
	}
	return err
}
