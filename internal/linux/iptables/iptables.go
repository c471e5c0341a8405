// Package iptables runs the host's iptables commands and parses their listings.
// It works with both the nf_tables and the legacy backend. A Family selects the
// IP version.
package iptables

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Run is IPv4.Run.
func Run(ctx context.Context, table string, args ...string) (string, error) {
	return IPv4.Run(ctx, table, args...)
}

// List is IPv4.List.
func List(ctx context.Context, table string) (Table, error) { return IPv4.List(ctx, table) }

// NFT runs the nft command and returns its output.
func NFT(ctx context.Context, args ...string) (string, error) { return run(ctx, "nft", "", args...) }

// LoadModule loads a kernel module with modprobe.
func LoadModule(ctx context.Context, name string) error {
	_, err := run(ctx, "modprobe", "", name)
	return err
}

func run(ctx context.Context, name, stdin string, args ...string) (string, error) {
	path, err := lookPath(name)
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", fmt.Errorf("%s %s: %s: %w", name, strings.Join(args, " "), strings.TrimSpace(string(exit.Stderr)), err)
	}
	return string(out), err
}

// lookPath searches PATH and the sbin directories, which the PATH that sudo
// preserves may lack.
func lookPath(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err == nil {
		return path, nil
	}
	for _, dir := range []string{"/usr/sbin", "/sbin", "/usr/local/sbin"} {
		candidate := filepath.Join(dir, name)
		if info, err := os.Stat(candidate); err == nil && info.Mode()&0o111 != 0 {
			return candidate, nil
		}
	}

	switch {
	case strings.Contains(name, "tables"):
		err = fmt.Errorf("%w: install it (Debian: apt-get install iptables)", err)
	case name == "nft":
		err = fmt.Errorf("%w: install it (Debian: apt-get install nftables)", err)
	}
	return "", err
}
