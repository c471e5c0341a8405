// Package logging creates the process's logger and routes klog output from libraries through it.
package logging

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"

	"k8s.io/klog/v2"
)

// New returns a logger that writes text records at or above level to w, and routes klog to it.
// Libraries are verbose and write for their own developers, so their informational records are
// demoted to debug level. Records at klog verbosity 5 and above are dropped: from verbosity 8,
// libraries log whole requests, including Secrets and tokens.
//
// A library may exit the process with klog.Fatal, as the API server does when a post-start hook
// fails. That is logged as an error together with the library's last message.
func New(w io.Writer, level slog.Leveler) *slog.Logger {
	return NewWithFatalHook(w, level, func(string) {})
}

// NewWithFatalHook is like New, and passes a library's last message to onFatal before that library
// exits the process.
func NewWithFatalHook(w io.Writer, level slog.Leveler, onFatal func(message string)) *slog.Logger {
	return newLogger(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level}), onFatal)
}

// NewJSON is like New but writes one JSON object per line.
func NewJSON(w io.Writer, level slog.Leveler) *slog.Logger {
	return newLogger(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level}), func(string) {})
}

// newLogger returns a logger for handler and routes klog to it.
func newLogger(handler slog.Handler, onFatal func(message string)) *slog.Logger {
	log := slog.New(handler)
	lastMessage := new(atomic.Pointer[string])
	klog.SetSlogLogger(slog.New(demotingHandler{handler, lastMessage}).With("from", "library"))
	klog.OsExit = func(code int) {
		last := "nothing"
		if text := lastMessage.Load(); text != nil {
			last = *text
		}
		log.Error("fatal error in a library; exiting", "exitCode", code, "output", last)
		onFatal(last)
		exit(code)
	}
	return log
}

// exit is klog's own exit function, from before newLogger replaces it.
var exit = klog.OsExit

// demotingHandler lowers every record below warning to debug level. That includes the message of
// klog.Fatal, which has no level of its own.
type demotingHandler struct {
	slog.Handler
	lastMessage *atomic.Pointer[string] // recorded even if the level hides it
}

// Enabled always accepts informational records, so that Handle can record the last message.
func (d demotingHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if level >= slog.LevelInfo {
		return true
	}
	return level >= slog.LevelDebug && d.Handler.Enabled(ctx, level)
}

func (d demotingHandler) Handle(ctx context.Context, r slog.Record) error {
	d.lastMessage.Store(&r.Message)
	r.Level = demote(r.Level)
	if !d.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return d.Handler.Handle(ctx, r)
}

func (d demotingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return demotingHandler{d.Handler.WithAttrs(attrs), d.lastMessage}
}

func (d demotingHandler) WithGroup(name string) slog.Handler {
	return demotingHandler{d.Handler.WithGroup(name), d.lastMessage}
}

func demote(level slog.Level) slog.Level {
	if level < slog.LevelWarn {
		return slog.LevelDebug
	}
	return level
}
