package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// A crash records a fatal error of etcd. When etcd cannot write, or cannot read its files, it exits
// the process or panics in a goroutine where no caller can recover. Both go through its logger,
// where this hook intercepts them.
type crash struct {
	stopping atomic.Bool // set before a deliberate stop, during which etcd logs errors
	once     sync.Once
	done     chan struct{} // closed on a crash
	err      error         // valid once done is closed
}

func newCrash() *crash { return &crash{done: make(chan struct{})} }

// OnWrite is called instead of exiting or panicking. It never returns. So the failed goroutine and all
// goroutines that wait for it stay blocked, and no further write is acknowledged.
func (c *crash) OnWrite(entry *zapcore.CheckedEntry, fields []zapcore.Field) {
	c.once.Do(func() {
		c.err = errors.New(entry.Message)
		for _, f := range fields {
			if err, ok := f.Interface.(error); ok && f.Type == zapcore.ErrorType {
				c.err = fmt.Errorf("%s: %w", entry.Message, err)
			}
		}
		close(c.done)
	})
	select {}
}

// zapLogger sends etcd's log to log and its fatal errors to crash. etcd's messages address cluster
// operators, so all but errors are demoted to debug level, and errors too while it is stopping.
func zapLogger(log *slog.Logger, crash *crash) *zap.Logger {
	return zap.New(&zapCore{log.With("from", "etcd"), &crash.stopping}, zap.WithFatalHook(crash), zap.WithPanicHook(crash))
}

// storageVersionMessage is an error that etcd logs while the database of a new store lags behind its log.
// etcd retries, so the message is demoted to debug level.
const storageVersionMessage = "failed to update storage version"

// zapCore is a zapcore.Core that writes to a slog.Logger.
type zapCore struct {
	log      *slog.Logger
	stopping *atomic.Bool
}

func (c *zapCore) Enabled(level zapcore.Level) bool {
	// etcd's debug level logs every transaction.
	return level > zapcore.DebugLevel && c.log.Enabled(context.TODO(), c.level(level)) //nolint:forbidigo // zap has no context to pass
}

func (c *zapCore) With(fields []zapcore.Field) zapcore.Core {
	return &zapCore{slog.New(c.log.Handler().WithAttrs(attrs(fields))), c.stopping}
}

func (c *zapCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return ce.AddCore(e, c)
	}
	return ce
}

func (c *zapCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	level := c.level(e.Level)
	if e.Message == storageVersionMessage {
		level = slog.LevelDebug
	}
	if !c.log.Enabled(context.TODO(), level) { //nolint:forbidigo // zap has no context to pass
		return nil
	}
	r := slog.NewRecord(e.Time, level, e.Message, 0)
	r.AddAttrs(attrs(fields)...)
	return c.log.Handler().Handle(context.TODO(), r) //nolint:forbidigo // zap has no context to pass
}

func (c *zapCore) Sync() error { return nil }

func attrs(fields []zapcore.Field) []slog.Attr {
	enc := zapcore.NewMapObjectEncoder()
	for _, f := range fields {
		f.AddTo(enc)
	}
	out := make([]slog.Attr, 0, len(enc.Fields))
	for _, f := range fields {
		if v, ok := enc.Fields[f.Key]; ok {
			out = append(out, slog.Any(f.Key, v))
		}
	}
	return out
}

func (c *zapCore) level(level zapcore.Level) slog.Level {
	if level >= zapcore.ErrorLevel && !c.stopping.Load() {
		return slog.LevelError
	}
	return slog.LevelDebug
}
