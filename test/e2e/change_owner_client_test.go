package e2e

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	writeInterval     = 50 * time.Millisecond
	reconnectInterval = 250 * time.Millisecond
)

// A dbClient writes numbered records with a database's own command-line client, and remembers those that the
// server has acknowledged. Like an application, it stays connected for as long as the server allows.
type dbClient struct {
	from    netns
	command []string // reads statements from standard input
	insert  string   // the format of a statement that stores a number, and prints 1
	list    string   // a statement that prints all stored numbers

	sent int // only run uses it

	mu    sync.Mutex // guards acked
	acked []int
}

// run writes until ctx is cancelled.
func (c *dbClient) run(ctx context.Context) error {
	for retry.Sleep(ctx, reconnectInterval) {
		if err := c.session(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// session writes over one connection until a write fails. It returns an error only if the client cannot start.
func (c *dbClient) session(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := c.newCommand(ctx)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout // redis-cli reports a lost connection, but does not exit
	if err := cmd.Start(); err != nil {
		return err
	}

	timeout := time.AfterFunc(requestTimeout, cancel)
	defer timeout.Stop()
	for responses := bufio.NewScanner(stdout); retry.Sleep(ctx, writeInterval); timeout.Reset(requestTimeout) {
		c.sent++
		fmt.Fprintf(stdin, c.insert+"\n", c.sent)
		if !responses.Scan() || responses.Text() != "1" {
			break
		}
		c.mu.Lock()
		c.acked = append(c.acked, c.sent)
		c.mu.Unlock()
	}
	cancel()
	_ = cmd.Wait() // it has failed, or was killed
	return nil
}

func (c *dbClient) newCommand(ctx context.Context) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + string(c.from)}, c.command...)...)
}

// query runs a statement over a new connection.
func (c *dbClient) query(ctx context.Context, statement string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	cmd := c.newCommand(ctx)
	cmd.Stdin = strings.NewReader(statement + "\n")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	switch {
	case stderr.Len() > 0: // redis-cli exits with 0 even if it cannot connect
		return "", fmt.Errorf("%s: %s", statement, &stderr)
	case err != nil:
		return "", fmt.Errorf("%s: %w", statement, err)
	}
	return strings.TrimSpace(string(out)), nil
}

func (c *dbClient) acknowledged() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.acked)
}

// lost returns the records that were acknowledged before the call, and that the server does not have.
func (c *dbClient) lost(ctx context.Context) ([]int, error) {
	acked := c.acknowledged()
	out, err := c.query(ctx, c.list)
	if err != nil {
		return nil, err
	}
	stored := map[int]bool{}
	for word := range strings.FieldsSeq(out) {
		record, err := strconv.Atoi(word)
		if err != nil {
			return nil, fmt.Errorf("%s: %s", c.list, out)
		}
		stored[record] = true
	}
	return slices.DeleteFunc(acked, func(record int) bool { return stored[record] }), nil
}
