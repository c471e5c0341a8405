package holdfastcmd

import (
	"os"
	"os/signal"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

func TestHangupInterrupts(t *testing.T) {
	// Under nohup the signal is ignored, and interruptible would leave it so. A handler ends that.
	if signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)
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
