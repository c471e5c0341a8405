package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

func (p Pool) deleted(name string) string { return filepath.Join(string(p), deletedDir, name) }

// TrashDir returns the directory with all deleted volumes.
func (p Pool) TrashDir() string { return p.deleted("") }

// DeletedPath is Path for a deleted volume.
func (p Pool) DeletedPath(name string) string { return filepath.Join(p.deleted(name), dataDir) }

// Delete moves a volume to the trash, under the name as, where it is retained for Undelete. An
// earlier deleted volume of that name is retained too, under another name. The error matches
// ErrMounted as for Discard.
func (p Pool) Delete(name, as string, period time.Duration) error {
	r, err := p.Record(name)
	if err != nil {
		return err
	}
	r.Deleted = time.Now().UTC()
	r.Expires = r.Deleted.Add(period)
	if err := p.Update(name, r); err != nil {
		return err
	}
	if err := p.vacateDeleted(as); err != nil {
		return fmt.Errorf("rename the earlier deleted volume %s: %w", as, err)
	}
	return p.remove(name, p.deleted(as))
}

// Displace is Delete under a new name, so every volume in the trash retains the name that it has.
func (p Pool) Displace(name string, period time.Duration) error {
	return p.Delete(name, p.replacedName(name), period)
}

// vacateDeleted renames the deleted volume of that name, if there is one. That is the case when a
// volume was deleted and then restored from a backup. The earlier volume gets another [VolumeName],
// so that commands can tell the two apart and the PersistentVolume's name means its latest data.
func (p Pool) vacateDeleted(name string) error {
	_, err := os.Lstat(p.deleted(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return p.rename(p.deleted(name), p.deleted(p.replacedName(name)))
}

// Undelete moves a deleted volume back into the pool, under the name as and with the record r.
func (p Pool) Undelete(name, as string, r Record) error {
	// The record still has its expiry, so that a crash leaves a valid volume in the trash.
	if err := r.write(p.deleted(name)); err != nil {
		return err
	}
	if err := p.rename(p.deleted(name), p.volume(as)); err != nil {
		return err
	}
	_ = os.Remove(filepath.Join(p.volume(as), ageFile)) // If it remains, it matches no later deletion.
	r.Deleted = time.Time{}
	r.Expires = time.Time{}
	return p.Update(as, r)
}

// Expire moves a volume from the trash to the purging directory, from which it cannot be undeleted.
func (p Pool) Expire(name string) error {
	if err := os.MkdirAll(p.purging(""), 0o700); err != nil {
		return err
	}
	return p.rename(p.deleted(name), p.purging(name))
}

// expireAll moves every volume in the trash to the purging directory, and removes the empty trash.
func (p Pool) expireAll() error {
	names, exists, err := list(p.deleted(""))
	if err != nil || !exists {
		return err
	}
	for _, name := range names {
		if err := p.Expire(name); err != nil {
			return err
		}
	}
	return os.Remove(p.deleted(""))
}
