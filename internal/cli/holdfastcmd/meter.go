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
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The time between two reports of progress. In a log, where each report is a line, it doubles up to a limit.
const (
	terminalInterval = 500 * time.Millisecond
	firstLogInterval = 2 * time.Second
	logInterval      = 10 * time.Second
	maxLogInterval   = 5 * time.Minute
)

// maxDetailLines is the number of lines after which a brief meter lists no more details. The rest of the screen is for
// warnings and the result.
const maxDetailLines = 12

// A meter prints the steps of a command that copies data, and how far the current copy is. On a
// terminal that is one line, which it overwrites.
type meter struct {
	out      io.Writer
	terminal bool

	// brief is set if the output must fit on a screen. printed has the steps that such a meter does not repeat.
	brief   bool
	printed map[string]bool
	// lines counts the steps and details, and logged counts the reports in a log.
	lines, logged int
	// omitsDetails is set once a detail has not been listed.
	omitsDetails bool

	label       string
	done, total int64
	// due is the time of the next report.
	due time.Time
	// lineOpen is set while a report is on the terminal, without a line break after it.
	lineOpen bool
}

func newMeter(out io.Writer) *meter { return &meter{out: out, terminal: isTerminal(out)} }

// newBriefMeter is newMeter for a command that works on many volumes. Only the wide format lists all details.
func newBriefMeter(out io.Writer, format cli.Format) *meter {
	m := newMeter(out)
	m.brief, m.printed = format != cli.Wide, map[string]bool{}
	return m
}

// isTerminal reports whether a reader or a writer is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Step prints a line of text.
func (m *meter) Step(text string) {
	if m.brief {
		if m.printed[text] {
			return
		}
		m.printed[text] = true
	}
	m.printLine(text)
}

// Detail prints a line of text, unless a brief meter has filled its part of the screen. A terminal then shows the text
// until the next line.
func (m *meter) Detail(text string) {
	if !m.brief || m.lines < maxDetailLines {
		m.printLine(text)
		return
	}
	if !m.omitsDetails {
		m.omitsDetails = true
		m.printLine("The other routine steps are listed only with -o wide.")
	}
	if m.terminal {
		m.overwrite(cli.Visible(text))
	}
}

func (m *meter) printLine(text string) {
	m.endLine()
	m.lines++
	fmt.Fprintln(m.out, cli.Visible(text))
}

// overwrite replaces the last line of a terminal. A text that wrapped could not be erased.
func (m *meter) overwrite(text string) {
	fmt.Fprint(m.out, clearLine+cli.Truncate(text, cli.Width(m.out)))
	m.lineOpen = true
}

// Begin starts to report on a copy of about total bytes.
func (m *meter) Begin(label string, total int64) {
	m.label = label
	m.done = 0
	m.total = total
	if m.terminal {
		m.due = time.Now().Add(terminalInterval)
	} else if first := time.Now().Add(firstLogInterval); first.After(m.due) {
		m.due = first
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
		m.overwrite(text)
		m.due = time.Now().Add(terminalInterval)
	} else {
		fmt.Fprintln(m.out, text)
		m.logged++
		m.due = time.Now().Add(retry.Backoff(m.logged, logInterval, maxLogInterval))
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
