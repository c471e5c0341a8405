// Package wire defines the protocol between a test and the virtual machine: one JSON document per
// line, over a dedicated serial port.
//
// The machine sends an Answer with Ready when it has booted. The test then sends a Request and
// reads Answers until one is Done, before it sends the next request.
package wire

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

const (
	// Port is the name of the serial port.
	Port = "holdfast.control"
	// Shell is the kernel parameter that starts an interactive shell on the console instead of
	// serving the port.
	Shell = "guest.shell"

	disksParameter = "guest.disks="
)

// A Disk is a disk of the machine. Its contents persist across boots.
type Disk struct {
	MiB      int      // size
	FS       string   // the file system that a new disk gets: ext4, xfs, or "" for none
	Mount    string   // where the machine mounts it
	Options  string   // mount options
	MkfsArgs []string // for mkfs
}

// DisksParameter returns the kernel parameter that describes the machine's disks, in device order.
func DisksParameter(disks []Disk) (string, error) {
	data, err := json.Marshal(disks)
	return disksParameter + base64.RawURLEncoding.EncodeToString(data), err
}

// ParseDisks finds the disks in a kernel's command line.
func ParseDisks(commandLine string) ([]Disk, error) {
	for parameter := range strings.FieldsSeq(commandLine) {
		text, ok := strings.CutPrefix(parameter, disksParameter)
		if !ok {
			continue
		}
		var disks []Disk
		data, err := base64.RawURLEncoding.DecodeString(text)
		if err == nil {
			err = json.Unmarshal(data, &disks)
		}
		if err != nil {
			return nil, fmt.Errorf("kernel parameter %s: %w", disksParameter, err)
		}
		return disks, nil
	}
	return nil, nil
}

// A Request runs one command or restarts the machine.
type Request struct {
	Argv    []string      `json:"argv,omitempty"`
	Env     []string      `json:"env,omitempty"` // added to the machine's environment
	Stdin   []byte        `json:"stdin,omitempty"`
	Timeout time.Duration `json:"timeout,omitempty"` // then the process group is killed; 0 means no timeout

	// Reboot stops every process, unmounts the disks and restarts the machine. There is no
	// response.
	Reboot bool `json:"reboot,omitempty"`
}

// An Answer is a chunk of output or a command's exit status. An empty Answer shows that the machine still runs.
type Answer struct {
	Ready  bool   `json:"ready,omitempty"`
	Stdout []byte `json:"stdout,omitempty"`
	Stderr []byte `json:"stderr,omitempty"`
	Done   bool   `json:"done,omitempty"`
	Code   int    `json:"code,omitempty"`  // with Done: the exit code, or -1 if a signal killed the command
	Error  string `json:"error,omitempty"` // with Done: why the command did not start or complete

	// Uptime is the machine's monotonic clock, counted from Ready.
	Uptime time.Duration `json:"uptime,omitempty"`
}
