package ondemand

import (
	"log/slog"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// savesPerPeriod is how often the age of a deleted volume is saved during its trash period. A power
// cut loses the time since the last save, and so prolongs the period by at most that fraction.
const savesPerPeriod = 8

// A trashClock measures how long deleted volumes have been in the trash. It counts the time for
// which a provisioner has been running, by the monotonic clock, and never consults the wall clock:
// after a reboot, nothing distinguishes a wrong date from a long time without power.
type trashClock struct {
	log     *slog.Logger
	entries map[trashKey]*trashEntry
}

type trashKey struct {
	pool dirpool.Pool
	name string
}

type trashEntry struct {
	dir       *dirpool.Volume // the volume as it was last read
	firstSeen time.Time
	firstAge  time.Duration // the age at firstSeen
	savedAge  time.Duration // the age at the last attempt to save it
}

func (e *trashEntry) age(now time.Time) time.Duration { return e.firstAge + now.Sub(e.firstSeen) }

// advance brings the Age of the deleted volumes in freshly read pools up to date.
func (c *trashClock) advance(pools []*pool) {
	now := time.Now()
	entries := map[trashKey]*trashEntry{}
	for _, pool := range pools {
		for name, dir := range pool.Deleted {
			if dir.Err != nil {
				continue
			}
			key := trashKey{pool.Pool(), name}
			entry := c.entries[key]
			if entry == nil || !entry.dir.Deleted.Equal(dir.Deleted) {
				entry = &trashEntry{firstSeen: now, firstAge: dir.Age, savedAge: dir.Age}
			}
			entry.dir = dir
			entries[key] = entry

			dir.Age = entry.age(now)
			saveIsDue := dir.Age-entry.savedAge >= dir.TrashPeriod()/savesPerPeriod
			if saveIsDue && !expired(dir) {
				c.save(key, entry)
			}
		}
	}
	c.entries = entries
}

// stop saves the ages, so that the next provisioner continues from them.
func (c *trashClock) stop() {
	now := time.Now()
	for key, entry := range c.entries {
		entry.dir.Age = entry.age(now)
		c.save(key, entry)
	}
}

// save saves the age of a volume. It does not retry before the next save is due, because a failure
// only delays a purge.
func (c *trashClock) save(key trashKey, entry *trashEntry) {
	entry.savedAge = entry.dir.Age
	if err := key.pool.SaveAge(key.name, entry.dir); err != nil {
		c.log.Debug("cannot save the age of a deleted directory volume", "volume", dirpool.VolumeName(key.name), "err", err)
	}
}

// expired reports whether a deleted volume has been in the trash for its whole period.
func expired(dir *dirpool.Volume) bool { return dir.Err == nil && dir.Age >= dir.TrashPeriod() }

// expiry returns when a deleted volume will expire, by the present clock, if the node runs without
// a break.
func expiry(dir *dirpool.Volume) time.Time { return time.Now().Add(dir.TrashPeriod() - dir.Age) }

// deletedBefore reports whether a has been in the trash for longer than b.
func deletedBefore(a, b *dirpool.Volume) bool {
	if a.Age != b.Age {
		return a.Age > b.Age
	}
	return a.Deleted.Before(b.Deleted)
}
