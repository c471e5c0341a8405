package holdfastcmd

import (
	"os/signal"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

func TestHangupInterrupts(t *testing.T) {
	if signal.Ignored(unix.SIGHUP) {
		t.Skip("SIGHUP is ignored")
	}
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	ctx, stop := interruptible(cmd)
	defer stop()

	// An unhandled signal ends the test's process.
	if err := unix.Kill(unix.Getpid(), unix.SIGHUP); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
}
