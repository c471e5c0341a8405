package provisionercmd

import (
	"context"
	"os"
	"os/signal"
	"path"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func newDisksUnbind(h *host) *cobra.Command {
	return &cobra.Command{
		Use:   "unbind VOLUME",
		Short: "Delete a stale PersistentVolume and replace its claim, without erasing anything",
		Long: `Deletes a PersistentVolume that "holdfast status" reports as stale, or whose directory
is gone. No data is erased. Other PersistentVolumes are rejected.

Its claim is replaced by an unbound one, which gets the data that is kept for its name,
or else an empty volume. The claim's pods are deleted if a controller will recreate them.`,
		Example: "  holdfast disks unbind local-pv-1a2b3c4d",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if err := h.connect(); err != nil {
				return err
			}
			in, err := h.open()
			if err != nil {
				return err
			}
			api, err := coreClient(in)
			if err != nil {
				return err
			}
			ctx, stop := uninterruptible(cmd.Context())
			defer stop()
			name := path.Base(args[0]) // kubectl prints pv/NAME
			return claimdata.Unbind(ctx, api, name, h.node.Entries, cli.Escape(cmd.OutOrStdout()))
		},
	}
}

// unbindTimeout limits the time for which the command ignores Ctrl-C.
const unbindTimeout = time.Minute

// uninterruptible prevents Ctrl-C, a lost terminal and a closed pipe from terminating the process until
// stop is called. Between the deletion of a claim and its creation, the process has the only copy
// of the claim's object.
func uninterruptible(parent context.Context) (_ context.Context, stop func()) {
	ignored := make(chan os.Signal, 1)
	signal.Notify(ignored, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(parent), unbindTimeout)
	return ctx, func() {
		cancel()
		signal.Stop(ignored)
	}
}
