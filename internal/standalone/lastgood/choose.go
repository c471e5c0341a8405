package lastgood

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

// Unattended reports whether a service manager has started this process, so that no operator would see
// its error. unit is the service of which it is the main process, if systemd knows one.
func Unattended(ctx context.Context, unit systemdunit.Unit) bool {
	if unit != "" {
		return true
	}
	// A shell inherits this variable from the service that it runs in, so it counts only where systemd
	// cannot be queried.
	return os.Getenv("INVOCATION_ID") != "" && !systemdunit.Available(ctx)
}

// A Start is an unattended "holdfast up".
type Start struct {
	Flags *upflags.Flags
	// FlagError is set if the command line is invalid. Flags then has the flags before the error.
	FlagError error
	Unit      systemdunit.Unit
	// Registry finds the unit's node if the settings are too broken to name it.
	Registry instance.Registry
}

// Choose returns the complete settings of the start: the present settings or, with Fallback set, the last
// good settings. It returns an error if the present settings are invalid and the node has no last good
// settings.
func (s Start) Choose() (nodeconfig.Config, error) {
	present, errInvalid := s.resolve()
	in := s.findInstance()
	if in == nil {
		return present, errInvalid
	}
	good, err := load(in)
	if err != nil || good.RootDir == "" {
		return present, errInvalid
	}
	good = good.MovedTo(in)

	f := facts{errInvalid: errInvalid, pinned: s.Flags.Rollback, attempt: readAttempt(in)}
	if errInvalid == nil {
		changes, err := nodeconfig.Differences(good, present)
		if err != nil {
			return present, err
		}
		f.changed = len(changes) > 0
		f.digest = digest(present)
	}

	_, running := in.Running()
	if running && errInvalid == nil {
		return present, nil // This start waits for the running agent, or fails because of it.
	}

	cause := f.fallbackCause()
	if cause == nil {
		if f.changed {
			// This error stands if the agent ends without recording another result.
			attempt{Digest: f.digest, Error: "the agent crashed or was killed"}.write(in)
		}
		return present, nil
	}

	// The next start tries the present settings again: the cause may have been a port that was in use.
	EndAttempt(in)
	good.Invocation.Unit = s.Unit
	flags := s.presentFlags(in)
	fallback := nodeconfig.Fallback{Cause: cause, File: flags.ConfigFile()}
	return good.AsFallback(fallback, flags.NamedAddresses())
}

// facts are what decides between the present and the last good settings.
type facts struct {
	// errInvalid says why the present settings are invalid. It is nil if they are valid.
	errInvalid error
	changed    bool   // the present settings differ from the last good settings
	digest     string // identifies the present settings
	pinned     bool   // an upgrade was undone, and the settings have not been edited since
	// attempt is the record of an earlier start with new settings that never reached a ready node, or
	// zero.
	attempt attempt
}

var errPinned = errors.New("the settings were changed for an upgrade that has been undone; save the file again to apply it")

// fallbackCause returns why the last good settings must be used, or nil.
func (f facts) fallbackCause() error {
	switch {
	case f.errInvalid != nil:
		return f.errInvalid
	case !f.changed:
		return nil
	case f.pinned:
		return errPinned
	case f.attempt.Digest == f.digest:
		return fmt.Errorf("the start with the new settings failed: %s", f.attempt.Error)
	default:
		return nil
	}
}

// resolve returns the present settings.
func (s Start) resolve() (nodeconfig.Config, error) {
	if s.FlagError != nil {
		return nodeconfig.Config{}, fmt.Errorf("the flags of the unit: %w", s.FlagError)
	}
	if !s.Flags.Rollback {
		return s.Flags.Resolve(s.Unit, io.Discard)
	}
	in, err := instance.Open(s.Flags.RootDir)
	if err != nil {
		return nodeconfig.Config{}, err
	}
	return s.presentFlags(in).Resolve(s.Unit, io.Discard)
}

// presentFlags returns the start's flags. After an undone upgrade the command line has only --rollback,
// and the flags are those that this version last ran with.
func (s Start) presentFlags(in *instance.Instance) *upflags.Flags {
	if !s.Flags.Rollback {
		return s.Flags
	}
	last, _ := nodeconfig.LoadSaved(in) // Resolve reports damaged settings
	flags, err := upflags.Parse(last.Invocation, in.Root)
	if err != nil {
		return s.Flags
	}
	return flags
}

// findInstance returns the existing node that the start is meant for, or nil.
func (s Start) findInstance() *instance.Instance {
	root := s.Flags.Root()
	// The flags after an invalid flag are not parsed, and --root-dir may be among them.
	rootMayFollowError := s.FlagError != nil && !s.Flags.RootDirGiven
	if root == "" || rootMayFollowError {
		return s.lastStartedInstance()
	}
	in, err := instance.Open(root)
	if err != nil {
		return nil
	}
	return in
}

// lastStartedInstance returns the node that was last started with the same unit or configuration file,
// or nil. Any other node may belong to another unit.
func (s Start) lastStartedInstance() *instance.Instance {
	candidates, _ := s.Registry.Others("") // the registry is optional
	if in, err := instance.Open(s.Flags.RootDir); err == nil {
		candidates = append(candidates, in)
	}
	var found *instance.Instance
	var newest time.Time
	for _, in := range candidates {
		saved := nodeconfig.SavedAt(in)
		if saved.After(newest) && s.matchesLastStart(in) {
			found = in
			newest = saved
		}
	}
	return found
}

// matchesLastStart reports whether the last start of a node had the unit or the configuration file of s.
func (s Start) matchesLastStart(in *instance.Instance) bool {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return false
	}
	if s.Unit != "" && last.Invocation.Unit == s.Unit {
		return true
	}
	flags, err := upflags.Parse(last.Invocation, in.Root)
	if err != nil || flags.ConfigFile() == "" {
		return false
	}
	file, err := filepath.Abs(s.Flags.ConfigFile())
	return err == nil && file == flags.ConfigFile()
}
