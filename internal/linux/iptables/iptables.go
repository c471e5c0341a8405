// Package iptables runs the host's iptables commands and parses their listings.
// It works with both the nf_tables and the legacy backend, for IPv4.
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

// Run runs iptables on a table and returns its output.
func Run(ctx context.Context, table string, args ...string) (string, error) {
	return run(ctx, "iptables", "", append([]string{"-w", "-t", table}, args...)...)
}

// List returns the content of a table.
func List(ctx context.Context, table string) (Table, error) {
	listing, err := Run(ctx, table, "-S")
	return Parse(listing), err
}

// Restore applies input in the format of iptables-save, one transaction per table.
// A chain that input declares is emptied first; other chains are left unchanged.
func Restore(ctx context.Context, input string) error {
	_, err := run(ctx, "iptables-restore", input, "-w", "--noflush")
	return err
}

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
	if strings.HasPrefix(name, "iptables") {
		err = fmt.Errorf("%w: install it (Debian: apt-get install iptables)", err)
	}
	return "", err
}
