package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// Removing the lock of a running backup lets a prune delete the data of that backup, and neither
// process notices. restic takes a lock for stale if it has this host's name and the ID of no process, or
// if its time is long past. The first test fails for two hosts of one name, and the second for two clocks
// that differ. So restic runs under a host name that includes the node's ID, and the lock of another
// host is stale only once this node has seen it unchanged for staleAge.

// staleAge is the age at which restic considers any lock stale. Every five minutes, a running restic
// replaces its lock with a new lock that has a new ID.
const staleAge = 30 * time.Minute

// lockHostname returns the host name for the locks of a node. The ID comes first, because a resolver may
// derive its search domain from the end of the name.
func lockHostname(nodeID string) (string, error) {
	const maxLength = 64 // HOST_NAME_MAX
	host, err := os.Hostname()
	if err != nil {
		return "", err
	}
	name := nodeID + "-" + host
	return name[:min(len(name), maxLength)], nil
}

// setHostname gives the calling thread, and the processes that it starts, the host name for the node's locks.
func (c *Client) setHostname() error {
	if c.hostname == "" {
		return nil
	}
	if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
		return fmt.Errorf("create a UTS namespace for restic: %w", err)
	}
	if err := unix.Sethostname([]byte(c.hostname)); err != nil {
		return fmt.Errorf("set the host name for restic: %w", err)
	}
	return nil
}

// A lock is one lock of a repository. Its exported fields are the output of "restic cat lock".
type lock struct {
	Time      time.Time `json:"time"`
	Hostname  string    `json:"hostname"`
	Exclusive bool      `json:"exclusive"`
	PID       int       `json:"pid"`

	owner owner
	// firstSeen is when this node first saw the lock, by its own clock.
	firstSeen time.Time
}

// An owner is what is known of the process that has created a lock.
type owner int

const (
	// ownerMayRun means that the process runs, or is on another host.
	ownerMayRun owner = iota
	ownerExited
	// ownerReplaced means that the process has exited and another process has its ID, as after a reboot.
	ownerReplaced
)

func (c *Client) ownerOf(l lock) owner {
	if l.Hostname != c.hostname {
		return ownerMayRun
	}
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", l.PID))
	switch {
	case err != nil:
		return ownerExited
	case strings.TrimSpace(string(name)) != BinaryName:
		return ownerReplaced
	default:
		return ownerMayRun
	}
}

// RemoveStaleLocks removes the locks of processes that no longer exist. If an exclusive lock remains, for which a
// backup would wait, it describes the owner of that lock.
func (c *Client) RemoveStaleLocks(ctx context.Context) (lockedBy string, _ error) {
	if ids, ok := c.fileIDs(ctx, "locks"); ok && len(ids) == 0 {
		return "", nil
	}

	var list bytes.Buffer
	if err := c.run(ctx, call{args: []string{"list", "--no-lock", "--quiet", "locks"}, stdout: &list}); err != nil {
		return "", err
	}
	if list.Len() == 0 {
		return "", nil
	}
	ids := strings.Fields(list.String())
	firstSeen := recordLocks(c.cfg.SeenLocksFile, ids, time.Now())

	var locks []lock
	for _, id := range ids {
		var l lock
		if err := c.output(ctx, call{args: []string{"cat", "--no-lock", "lock", id}, maxRetries: probeRetries}, &l); err != nil {
			continue // its process may have removed the lock since
		}
		l.owner = c.ownerOf(l)
		l.firstSeen = firstSeen[id]
		locks = append(locks, l)
	}

	if args := unlockArgs(locks, time.Now()); args != nil {
		return "", c.run(ctx, call{args: args})
	}
	if i := slices.IndexFunc(locks, func(l lock) bool { return l.Exclusive }); i >= 0 {
		return fmt.Sprintf("process %d on the host %+q", locks[i].PID, locks[i].Hostname), nil
	}
	return "", nil
}

// unlockArgs returns the restic command that removes stale locks and no other lock, or nil if no command
// does that. restic cannot remove a single lock. A shared lock that remains delays only the retention and
// the check.
func unlockArgs(locks []lock, now time.Time) []string {
	hasStale := false
	isSafe := true
	for _, l := range locks {
		isStale := l.owner != ownerMayRun || now.Sub(l.firstSeen) > staleAge
		looksExpired := now.Sub(l.Time) > staleAge
		switch {
		case isStale && l.Exclusive:
			// No other process can have a lock beside an exclusive lock.
			return []string{"unlock", "--remove-all"}
		case !isStale && looksExpired:
			// restic would remove the lock of a process that may be running.
			isSafe = false
		case l.owner == ownerReplaced && !looksExpired:
			// restic would probe the unrelated process that has the owner's ID, by sending it SIGHUP.
			isSafe = false
		case isStale:
			hasStale = true
		}
	}
	if !hasStale || !isSafe {
		return nil
	}
	return []string{"unlock"}
}

// recordLocks returns when each of the locks was first seen, and stores that in file. If the file cannot be
// read or written, as on a full disk, the locks count as new, which only delays their removal.
func recordLocks(file string, ids []string, now time.Time) map[string]time.Time {
	var before map[string]time.Time
	if data, err := os.ReadFile(file); err == nil {
		_ = json.Unmarshal(data, &before)
	}
	firstSeen := make(map[string]time.Time, len(ids))
	for _, id := range ids {
		seen, isKnown := before[id]
		if !isKnown || seen.After(now) {
			seen = now
		}
		firstSeen[id] = seen
	}
	if maps.EqualFunc(before, firstSeen, time.Time.Equal) {
		return firstSeen
	}
	if data, err := json.Marshal(firstSeen); err == nil {
		_ = atomicfile.Write(file, data, 0o600)
	}
	return firstSeen
}
