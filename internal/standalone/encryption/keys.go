package encryption

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// rotationTimeout bounds the wait for a node to apply a new key.
const rotationTimeout = 10 * time.Minute

// WaitForKey waits until the store and the saved manifests (see [LiveCopies]) are encrypted only with key.
// The error wraps control.ErrNotRunning if the node is stopped before that.
func WaitForKey(ctx context.Context, in *instance.Instance, key keyring.ID) error {
	ctx, cancel := context.WithTimeout(ctx, rotationTimeout)
	defer cancel()

	isPending := func(c Copy) bool { return c.Error != "" || !c.Uses(key) }
	for slices.ContainsFunc(LiveCopies(in), isPending) {
		report, err := control.NewClient(in.ControlSocket()).Report(ctx)
		if err != nil {
			return err
		}
		for _, p := range slices.Concat(report.Problems, report.Warnings, report.Silenced) {
			lacksKey := p.Code == health.EncryptionKeyUnavailable && p.Severity == health.Error
			if lacksKey || p.Code == health.EncryptionIncomplete {
				return errors.New(p.Message)
			}
		}

		if !retry.Sleep(ctx, 2*time.Second) {
			return ctx.Err()
		}
	}
	return nil
}

// A Pruning says which old keys may be removed from a key file.
type Pruning struct {
	// Unused are the old keys that no copy of the node's Secrets on this host needs.
	Unused []keyring.ID
	// Needed are the other old keys.
	Needed []NeededKey

	keyFile string
}

// A NeededKey is an old key, and the path of one copy of the Secrets that is encrypted with it.
type NeededKey struct {
	ID   keyring.ID
	Path string
}

// PlanPruning finds the old keys in keyFile that the node no longer needs. It changes nothing.
func PlanPruning(in *instance.Instance, keyFile string) (Pruning, error) {
	keys, err := keyring.Load(keyFile)
	if err != nil {
		return Pruning{}, err
	}
	copies, err := Copies(in)
	if err != nil {
		return Pruning{}, err
	}
	return planPruning(keyFile, keys, copies)
}

func planPruning(keyFile string, keys *keyring.Keyring, copies []Copy) (Pruning, error) {
	// A copy that cannot be read may need any key, and would be lost for good without it.
	for _, c := range copies {
		if c.Error != "" {
			return Pruning{}, fmt.Errorf("cannot determine which keys %s needs: %s (no key was removed; move that file away first)", c.Path, c.Error)
		}
	}

	p := Pruning{keyFile: keyFile}
	oldKeys := keys.IDs()[1:] // The first key is the active key.
	for _, id := range oldKeys {
		i := slices.IndexFunc(copies, func(c Copy) bool { return slices.Contains(c.Keys, id) })
		if i < 0 {
			p.Unused = append(p.Unused, id)
		} else {
			p.Needed = append(p.Needed, NeededKey{ID: id, Path: copies[i].Path})
		}
	}
	return p, nil
}

// Apply removes the unused keys from the key file. A backup that was written with one of them can then be
// restored only with an older copy of that file.
func (p Pruning) Apply() error { return keyring.Remove(p.keyFile, p.Unused) }
