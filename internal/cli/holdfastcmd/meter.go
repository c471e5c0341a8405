package holdfastcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/holdfast-dev/holdfast/internal/cli"
)

// The time between two reports of a meter. A log gets fewer than a terminal.
const (
	terminalInterval = 500 * time.Millisecond
	logInterval      = 10 * time.Second
	firstLogInterval = 2 * time.Second
)

// A meter prints the steps of a command that copies data, and how far the current copy is. On a
// terminal that is one line, which it overwrites.
type meter struct {
	out      io.Writer
	terminal bool

	label       string
	done, total int64
	// due is the time of the next report.
	due time.Time
	// lineOpen is set while a report is on the terminal, without a line break after it.
	lineOpen bool
}

func newMeter(out io.Writer) *meter { return &meter{out: out, terminal: isTerminal(out)} }

// isTerminal reports whether a reader or a writer is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Step prints a line of text.
func (m *meter) Step(text string) {
	m.endLine()
	fmt.Fprintln(m.out, cli.Visible(text))
}

// Begin starts to report on a copy of about total bytes.
func (m *meter) Begin(label string, total int64) {
	m.label = label
	m.done = 0
	m.total = total
	m.due = time.Now().Add(firstLogInterval)
	if m.terminal {
		m.due = time.Now().Add(terminalInterval)
	}
}

// Add counts copied bytes, and prints a report if one is due.
func (m *meter) Add(bytes int64) {
	m.done += bytes
	if time.Now().Before(m.due) {
		return
	}
	text := cli.Visible(m.label) + ": " + byteCount(m.done)
	if m.done <= m.total && m.total > 0 { // the total is an estimate
		text += fmt.Sprintf(" of %s (%d%%)", byteCount(m.total), 100*m.done/m.total)
	}
	if m.terminal {
		fmt.Fprint(m.out, clearLine+text)
		m.due = time.Now().Add(terminalInterval)
		m.lineOpen = true
	} else {
		fmt.Fprintln(m.out, text)
		m.due = time.Now().Add(logInterval)
	}
}

// byteCount is cli.Size, with a unit for small counts too.
func byteCount(bytes int64) string {
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}
	return cli.Size(uint64(bytes))
}

const clearLine = "\r\x1b[K"

// endLine erases the report on a terminal.
func (m *meter) endLine() {
	if m.lineOpen {
		fmt.Fprint(m.out, clearLine)
		m.lineOpen = false
	}
}

// interruptible returns the context of a command that cleans up when it is interrupted. A second
// signal ends the process at once, because a command that is blocked on a pipe ignores its context.
func interruptible(cmd *cobra.Command) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	context.AfterFunc(ctx, stop)
	if signal.Ignored(unix.SIGHUP) { // as under nohup
		return ctx, stop
	}
	// When a terminal closes, both the shell and the kernel may send SIGHUP, so a second one ends nothing.
	ctx, stopHangup := signal.NotifyContext(ctx, unix.SIGHUP)
	return ctx, func() {
		stopHangup()
		stop()
	}
}
