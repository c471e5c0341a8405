package cleaner

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A Method is a way to clean a volume.
type Method string

// The methods. Remove is for mount points, Command for any volume, the rest for devices.
const (
	// Reset discards the device if it can, and zeroes the places where signatures are.
	// It is quick, and leaves data on a device that cannot discard.
	Reset Method = "reset"
	// Discard has the kernel zero the device, by deallocating its blocks where the device guarantees
	// that they then read as zero, and verifies samples.
	Discard Method = "discard"
	// Zero overwrites the device with zeros and reads all of it.
	Zero Method = "zero"
	// Random overwrites the device with random bytes, and then proceeds like Zero.
	Random Method = "random"
	// Mkfs proceeds like Discard, and then creates a filesystem.
	Mkfs Method = "mkfs"
	// Remove deletes everything in a mounted filesystem.
	Remove Method = "remove"
	// Command runs a program, with the volume's path in LOCAL_PV_BLKDEVICE or
	// LOCAL_PV_FILESYSTEM, as the upstream provisioner does.
	Command Method = "command"
)

// A Spec describes how to clean a volume.
type Spec struct {
	// Method defaults to Command if there is one, or else to Discard or Remove.
	Method Method `json:"method,omitempty"`
	// Passes is the number of overwrite passes of Zero and Random. Default 1.
	Passes int `json:"passes,omitempty"`
	// FSType is the filesystem that Mkfs creates: ext2, ext3, ext4 (the default), xfs or btrfs.
	FSType string `json:"fsType,omitempty"`
	// ReadBack makes Discard and Mkfs verify every byte instead of samples.
	ReadBack bool `json:"readBack,omitempty"`
	// Command is a program and its arguments. Upstream's scripts in /scripts map to the built-in
	// methods, unless the user has installed a different file there.
	Command []string `json:"command,omitempty"`
}

// method returns s.Method, or its default for volumes of a kind.
func (s Spec) method(kind diskprobe.Kind) Method {
	switch {
	case s.Method != "":
		return s.Method
	case len(s.Command) > 0:
		return Command
	case kind == diskprobe.Block:
		return Discard
	}
	return Remove
}

// Validate returns all errors of the Spec for volumes of a kind.
func (s Spec) Validate(kind diskprobe.Kind) error {
	var errs []error
	method := s.method(kind)
	switch method {
	case Reset, Discard, Zero, Random, Mkfs:
		if kind != diskprobe.Block {
			errs = append(errs, fmt.Errorf("method: %s is for block devices; use remove or command", method))
		}
	case Remove:
		if kind == diskprobe.Block {
			errs = append(errs, errors.New("method: remove is for mount points; use reset, discard, zero, random, mkfs or command"))
		}
	case Command:
		if len(s.Command) == 0 || s.Command[0] == "" {
			errs = append(errs, errors.New("command: name the program to run"))
		}
	default:
		errs = append(errs, fmt.Errorf("method: %q is none of reset, discard, zero, random, mkfs, remove and command", method))
	}

	if len(s.Command) > 0 && method != Command {
		errs = append(errs, fmt.Errorf("command: method %s runs none; remove one of the two", method))
	}
	overwrites := method == Zero || method == Random
	if s.Passes < 0 || (s.Passes > 0 && !overwrites) {
		errs = append(errs, errors.New("passes: must be positive, and is only for the methods zero and random"))
	}
	if s.FSType != "" && (method != Mkfs || mkfsFlags[s.FSType] == "") {
		errs = append(errs, errors.New("fsType: must be ext2, ext3, ext4, xfs or btrfs, and is only for the method mkfs"))
	}
	if s.ReadBack && method != Discard && method != Mkfs {
		errs = append(errs, errors.New("readBack: is only for the methods discard and mkfs; zero and random always read back"))
	}
	return errors.Join(errs...)
}

// mkfsFlags make each mkfs quiet and non-interactive.
var mkfsFlags = map[string]string{"ext2": "-qF", "ext3": "-qF", "ext4": "-qF", "xfs": "-qf", "btrfs": "-qf"}

// resolve returns the Spec that is executed for s, with its Method set.
func (s Spec) resolve(kind diskprobe.Kind) (Spec, error) {
	if err := s.Validate(kind); err != nil {
		return Spec{}, err
	}
	s.Method = s.method(kind)
	if s.Method != Command || !stockScript(s.Command[0], os.ReadFile) {
		return s, nil
	}

	builtin := scriptSpecs[s.Command[0]]
	if builtin.Passes > 0 && len(s.Command) > 1 {
		passes, err := strconv.ParseUint(s.Command[1], 10, 16)
		if err != nil {
			return Spec{}, fmt.Errorf("command: the argument of %s is a number of passes, not %q", s.Command[0], s.Command[1])
		}
		builtin.Passes = int(passes)
		if passes == 0 {
			builtin.Method = Zero
		}
	}
	return builtin, builtin.Validate(kind)
}

// Describe returns the method or command that cleans volumes of a kind, for operators.
func (s Spec) Describe(kind diskprobe.Kind) string {
	if resolved, err := s.resolve(kind); err == nil && resolved.Method != Command {
		return "the method " + string(resolved.Method)
	}
	return fmt.Sprintf("the command %q", s.Command)
}

// scriptSpecs are the built-in equivalents of upstream's scripts without arguments.
var scriptSpecs = map[string]Spec{
	"/scripts/quick_reset.sh": {Method: Reset},
	"/scripts/blkdiscard.sh":  {Method: Discard},
	"/scripts/dd_zero.sh":     {Method: Zero, Passes: 1},
	"/scripts/shred.sh":       {Method: Random, Passes: 3},
	"/scripts/fsclean.sh":     {Method: Remove},
}

// stockScript reports whether program names one of upstream's scripts, and the file is missing or
// is the one that Holdfast ships.
func stockScript(program string, readFile func(string) ([]byte, error)) bool {
	if _, known := scriptSpecs[program]; !known {
		return false
	}
	installed, err := readFile(program)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	shipped, err := fs.ReadFile(Scripts(), path.Base(program))
	return err == nil && bytes.Equal(installed, shipped)
}

//go:embed scripts/*.sh
var scripts embed.FS

// Scripts returns the files for /scripts in the container image, where cleanup Jobs and users'
// commands call them.
func Scripts() fs.FS {
	dir, _ := fs.Sub(scripts, "scripts") // the name is valid
	return dir
}

// Custom reports whether a volume of that kind is cleaned by a command that no built-in method
// replaces.
func (s Spec) Custom(kind diskprobe.Kind) bool {
	resolved, err := s.resolve(kind)
	return err == nil && resolved.Method == Command
}
