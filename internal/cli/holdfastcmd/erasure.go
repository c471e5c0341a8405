package holdfastcmd

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/cli"
)

// confirmation returns the question that precedes an erasure, or nil if there is no [operatorInput].
func confirmation(cmd *cobra.Command, out io.Writer, inputIsData bool) restore.Confirm {
	in := operatorInput(cmd, out, inputIsData)
	if in == nil {
		return nil
	}
	return askBeforeErasing(in, out)
}

// operatorInput returns the input from which to read an answer. It returns nil unless an operator can see a
// question on out and answer it. inputIsData indicates that the command reads an archive from standard input.
func operatorInput(cmd *cobra.Command, out io.Writer, inputIsData bool) io.Reader {
	switch {
	case !isTerminal(out):
		return nil
	case inputIsData:
		terminal, err := os.Open("/dev/tty") // It stays open until the process exits.
		if err != nil {
			return nil
		}
		return terminal
	case isTerminal(cmd.InOrStdin()):
		return cmd.InOrStdin()
	default:
		return nil
	}
}

// requireYes asks a question, and returns declined unless the answer is yes.
func requireYes(ctx context.Context, in io.Reader, out io.Writer, question string, declined error) error {
	// A read of the terminal cannot be cancelled. After an interruption, the goroutine ends with the process.
	answer := make(chan bool, 1)
	go func() { answer <- cli.Confirm(in, out, question) }()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case yes := <-answer:
		if !yes {
			return declined
		}
		return nil
	}
}

// askBeforeErasing asks about each erasure once, although a restore may plan twice.
func askBeforeErasing(in io.Reader, out io.Writer) restore.Confirm {
	accepted := sets.New[string]()
	return func(ctx context.Context, erasures []string) error {
		if accepted.HasAll(erasures...) {
			return nil
		}
		question := strings.Join(erasures, "\n") + "\nThis cannot be undone. Type yes to continue: "
		if err := requireYes(ctx, in, out, question, errors.New("the erasure was not confirmed, and no data was changed")); err != nil {
			return err
		}
		accepted.Insert(erasures...)
		return nil
	}
}

// acceptErasures is the [restore.Confirm] of the flag --yes.
func acceptErasures(context.Context, []string) error { return nil }
