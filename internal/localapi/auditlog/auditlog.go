// Package auditlog writes the embedded API's audit events to a file, one JSON object on each line,
// in kube-apiserver's format. It rotates the file by size.
//
// A request is never rejected because its event cannot be written; the failure is reported instead.
package auditlog

import (
	"sync"

	"gopkg.in/natefinch/lumberjack.v2"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/audit"
	logbackend "k8s.io/apiserver/plugin/pkg/audit/log"
)

// Config configures a Log. Only MaxAge may be zero.
type Config struct {
	// Path is the log file. Its directory is created if needed.
	Path string
	// MaxSize is the size in MiB at which the file is rotated.
	MaxSize int
	// MaxBackups is the number of rotated files that are retained.
	MaxBackups int
	// MaxAge is the number of days after which a rotated file is removed, or 0 for no limit.
	MaxAge int
	// Report receives the error when writes begin to fail, and nil when they succeed again.
	// Calls do not overlap.
	Report func(error)
}

// A Log is an audit log. Its methods may be called concurrently.
type Log struct {
	report func(error)

	mu      sync.Mutex // guards the fields below
	file    *lumberjack.Logger
	failing bool
	torn    bool // the file ends in an incomplete line
}

// New returns a Log. The file is opened by the first event.
func New(cfg Config) *Log {
	return &Log{
		report: cfg.Report,
		file:   &lumberjack.Logger{Filename: cfg.Path, MaxSize: cfg.MaxSize, MaxBackups: cfg.MaxBackups, MaxAge: cfg.MaxAge},
	}
}

// Backend returns the Log as a backend of the API server, which closes the file when it stops.
func (l *Log) Backend() audit.Backend {
	return backend{logbackend.NewBackend(l, logbackend.FormatJson, auditv1.SchemeGroupVersion), l}
}

type backend struct {
	audit.Backend

	log *Log
}

func (b backend) Shutdown() {
	b.log.mu.Lock()
	defer b.log.mu.Unlock()
	_ = b.log.file.Close() // writes are not buffered, and have reported their errors
}

// Write appends one line. It never returns an error, because upstream would log the error for every lost
// event.
func (l *Log) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	data := line
	if l.torn {
		data = append([]byte{'\n'}, line...)
	}
	n, err := l.file.Write(data)
	if n > 0 {
		l.torn = err != nil
	}
	if failing := err != nil; failing != l.failing {
		l.failing = failing
		l.report(err)
	}
	return len(line), nil
}
