package main

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
)

// killAt runs a command and kills it at a point such as "rename-2", which is just before its second
// rename. "write" counts writes to files, and "send" those to sockets. A command that ends before the
// point must succeed.
func killAt(point string, command []string) error {
	call, number, _ := strings.Cut(point, "-")
	n, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self, append([]string{"supervised"}, command...)...) //nolint:noctx // the step's timeout kills the process
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cfg := deathpoint.Config{Cmd: cmd, Dir: "/var/lib", Only: call, Before: n - 1}
	if call == "send" {
		cfg.Dir = "socket:" // how /proc names the file of a socket
		cfg.Only = "write"
	}
	result, err := deathpoint.Run(cfg)
	if err != nil {
		return err
	}
	if result.Died {
		fmt.Fprintln(os.Stderr, "app: killed before", result.Steps[len(result.Steps)-1])
	} else {
		fmt.Fprintf(os.Stderr, "app: not killed, since it ended after %d such calls\n", len(result.Steps))
	}
	return nil
}

// execSupervised replaces this process by the command, whose system calls then wait for killAt.
func execSupervised(command []string) error {
	path, err := exec.LookPath(command[0])
	if err != nil {
		return err
	}
	if err := deathpoint.Arm(); err != nil {
		return err
	}
	return syscall.Exec(path, command, os.Environ())
}
