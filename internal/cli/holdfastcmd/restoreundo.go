package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// undoRestore implements "restore --undo".
func (f *restoreFlags) undoRestore(cmd *cobra.Command, g *global, claims backup.Selection) error {
	in, err := g.open()
	if err != nil {
		return err
	}
	out := newMeter(cmd.OutOrStdout())
	defer out.endLine()
	ctx, stop := interruptible(cmd)
	defer stop()
	done, err := backup.Undo(ctx, backup.ClaimConfig{Instance: in, DryRun: f.dryRun, Confirm: f.confirmation(cmd), Progress: out}, claims, f.repository.partial)
	if err != nil {
		return fmt.Errorf("undo the restore: %w", err)
	}

	if f.dryRun {
		out.Step("This was a dry run: the undo is possible, and nothing was changed.")
		return nil
	}
	outcome := " is undone."
	if done.WasEmpty {
		outcome = " only filled empty volumes, so there is no former data to bring back. No data was changed."
	}
	out.Step("The restore of " + done.Restored.Format(time.DateTime) + outcome)
	if !done.Earlier.IsZero() {
		out.Step("Running this command again would undo the earlier restore or import of " + done.Earlier.Format(time.DateTime) + ".")
	}
	return nil
}

// undoCommand returns the command that undoes the restore of these claims.
func (f *restoreFlags) undoCommand(in *instance.Instance, claims []string) string {
	if f.application != "" {
		return in.Command() + " restore --undo --application " + shellword.Quote(f.application)
	}
	return undoClaimsCommand(in, claims)
}

func undoClaimsCommand(in *instance.Instance, claims []string) string {
	words := []string{in.Command(), "restore --undo"}
	for _, claim := range claims {
		words = append(words, "--claim", shellword.Quote(claim))
	}
	return strings.Join(words, " ")
}

// confirmation returns the question that precedes an erasure. It returns nil unless an operator can see the
// question and answer it.
func (f *restoreFlags) confirmation(cmd *cobra.Command) backup.Confirm {
	if f.yes || f.dryRun || !isTerminal(cmd.InOrStdin()) || !isTerminal(cmd.OutOrStdout()) {
		return nil
	}
	return askBeforeErasing(cmd.InOrStdin(), cmd.OutOrStdout())
}

// askBeforeErasing asks about each erasure once, although a restore may plan twice.
func askBeforeErasing(in io.Reader, out io.Writer) backup.Confirm {
	accepted := sets.New[string]()
	return func(ctx context.Context, erasures []string) error {
		if accepted.HasAll(erasures...) {
			return nil
		}
		question := strings.Join(erasures, "\n") + "\nThis cannot be undone. Type yes to continue: "
		// A read of the terminal cannot be cancelled. After an interruption, the goroutine ends with the process.
		answer := make(chan bool, 1)
		go func() { answer <- cli.Confirm(in, out, question) }()
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case yes := <-answer:
			if !yes {
				return errors.New("the erasure was not confirmed, and no data was changed")
			}
			accepted.Insert(erasures...)
			return nil
		}
	}
}
