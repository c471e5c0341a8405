// Package goflags lets a command accept the command line of a binary that uses Go's flag package
// and klog: long flags with one dash, and the logging flags.
package goflags

import (
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/lib/logging"
)

// Normalize returns args with a second dash before each long flag that has only
// one. Values of flags, and everything after "--", are left alone.
func Normalize(args []string, flags *pflag.FlagSet) []string {
	args = slices.Clone(args)
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		if !strings.HasPrefix(args[i], "-") {
			continue
		}
		name, _, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		flag := flags.Lookup(name)
		isKnown := flag != nil || name == "help"
		if isKnown && !strings.HasPrefix(args[i], "--") {
			args[i] = "-" + args[i]
		}
		needsValue := flag != nil && flag.NoOptDefVal == ""
		if needsValue && !hasValue {
			i++ // The next argument is the flag's value.
		}
	}
	return args
}

// Logging has klog's flags. Only -v has an effect: the log always goes to one
// stream, in one format.
type Logging struct {
	verbosity int
	// inert has the flags that are accepted but have no effect.
	inert *pflag.FlagSet
}

// debugVerbosity is the verbosity at which Kubernetes components log for debugging.
const debugVerbosity = 4

// AddLogging adds klog's flags to flags.
func AddLogging(flags *pflag.FlagSet) *Logging {
	l := &Logging{inert: pflag.NewFlagSet("klog", pflag.ContinueOnError)}
	flags.IntVarP(&l.verbosity, "v", "v", 0, "log verbosity; 4 or more adds debug messages")
	for _, name := range []string{"add_dir_header", "alsologtostderr", "legacy_stderr_threshold_behavior", "logtostderr", "one_output", "skip_headers", "skip_log_headers"} {
		l.inert.Bool(name, false, "")
	}
	for _, name := range []string{"alsologtostderrthreshold", "log_backtrace_at", "log_dir", "log_file", "log_file_max_size", "stderrthreshold", "vmodule"} {
		l.inert.String(name, "", "")
	}
	l.inert.VisitAll(func(f *pflag.Flag) { f.Hidden = true })
	flags.AddFlagSet(l.inert)
	return l
}

// Logger returns the program's logger, after warning once about each flag that
// was given and has no effect. Call it after the flags are parsed.
func (l *Logging) Logger(w io.Writer) *slog.Logger {
	level := slog.LevelInfo
	if l.verbosity >= debugVerbosity {
		level = slog.LevelDebug
	}
	log := logging.New(w, level)
	l.inert.VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			log.Warn("flag has no effect: the log goes to standard error, and -v sets its level", "flag", f.Name)
		}
	})
	return log
}
