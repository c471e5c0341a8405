// Package lastrun records how a node's agent ended, so that `holdfast status` can say why it is not
// running. The end of the log does not show the cause: components log while they stop, and a killed
// process logs nothing.
//
// The record is a convenience. A failure to write it never stops an agent, so the functions that
// write return no error.
package lastrun

import (
	"encoding/json"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"
)

// An End says how an agent ended.
type End string

// The ends.
const (
	// Unrecorded means that the agent still runs, or was killed, has crashed or has lost power.
	Unrecorded End = ""
	Down       End = "down"   // "holdfast down"
	Signal     End = "signal" // SIGTERM or SIGINT
	Failed     End = "error"
	// Shutdown is recorded by the command that has stopped the node at a shutdown of the host.
	Shutdown End = "shutdown"
)

// maxError bounds the error text, in bytes, so that a record fits the disk block of the previous record.
const maxError = 2048

// A Record describes the last agent of a node.
type Record struct {
	PID    int    `json:"pid"`
	BootID string `json:"bootID"`
	// Time is when the agent ended or, if no end was recorded, when it started.
	Time  time.Time `json:"time"`
	End   End       `json:"end,omitempty"`
	Error string    `json:"error,omitempty"`

	Crash string `json:"-"` // the first line of a Go crash report
	// Rebooted indicates that the host has restarted since the record was written.
	Rebooted bool `json:"-"`
}

// EndedWithHost reports whether the host has restarted without the agent having stopped or crashed.
func (r Record) EndedWithHost() bool { return r.Rebooted && r.End == Unrecorded && r.Crash == "" }

func recordFile(root string) string { return filepath.Join(root, "logs", "last-run.json") }

// CrashFile returns the file that receives a copy of the agent's crash report.
func CrashFile(root string) string { return filepath.Join(root, "logs", "crash.log") }

// Begin records that this process runs the node in root. If the process crashes later, the Go runtime
// writes a copy of its report to [CrashFile].
func Begin(root string) {
	write(root, Record{})
	if crash, err := os.OpenFile(CrashFile(root), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err == nil {
		defer crash.Close()
		_ = debug.SetCrashOutput(crash, debug.CrashOptions{})
	}
}

// Finish records that this process stops running the node in root. An error overrides end.
func Finish(root string, end End, err error) {
	_ = debug.SetCrashOutput(nil, debug.CrashOptions{})
	r := Record{End: end}
	if err != nil {
		text := err.Error()
		r = Record{End: Failed, Error: strings.ToValidUTF8(text[:min(len(text), maxError)], "")}
	}
	write(root, r)
}

// write overwrites the record in place, which unlike an atomic replacement works on a full disk.
func write(root string, r Record) {
	r.PID = os.Getpid()
	r.BootID = bootID()
	r.Time = time.Now()
	data, err := json.Marshal(r)
	if err != nil {
		return
	}

	if err := os.MkdirAll(filepath.Dir(recordFile(root)), 0o755); err != nil {
		return
	}
	f, err := os.OpenFile(recordFile(root), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	if _, err := f.Write(data); err != nil {
		data = nil // The file is emptied, because an outdated record would mislead.
	}
	_ = f.Truncate(int64(len(data)))
	_ = f.Sync()
}

// Read returns the record of the node in root, or false if it has no valid one.
func Read(root string) (Record, bool) {
	var r Record
	data, err := os.ReadFile(recordFile(root))
	if err != nil {
		return Record{}, false
	}
	if err := json.Unmarshal(data, &r); err != nil {
		return Record{}, false
	}

	r.Rebooted = r.BootID != bootID()
	if r.End == Unrecorded {
		crash, _ := os.ReadFile(CrashFile(root)) // The file is empty or missing unless the agent has crashed.
		r.Crash, _, _ = strings.Cut(strings.TrimSpace(string(crash)), "\n")
	}
	return r, true
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, reboots go unnoticed
	return strings.TrimSpace(string(id))
}
