package restic

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A Snapshot is an entry of a repository's list.
type Snapshot struct {
	ID       string    `json:"id"`
	Time     time.Time `json:"time"`
	Hostname string    `json:"hostname"`
	Paths    []string  `json:"paths"`
	Tags     []string  `json:"tags"`
	Excludes []string  `json:"excludes"`
	// Original is set if the snapshot has got a new ID. After copy and tag it is the first ID, but after
	// rewrite and repair only the previous ID.
	Original string `json:"original"`
	Summary  struct {
		Bytes int64 `json:"total_bytes_processed"`
	} `json:"summary"`
}

// firstTags returns the tags with which the snapshot was stored. For a snapshot that does not record
// them, such as one of another program, it returns the present tags.
func (s Snapshot) firstTags() []string {
	for _, pattern := range s.Excludes {
		if tags, ok := strings.CutPrefix(pattern, tagsPattern); ok {
			return strings.Split(tags, ",")
		}
	}
	return s.Tags
}

// Snapshots lists the snapshots that were stored with a tag, each with the tags that it had then. It also
// returns the IDs of the snapshots that cannot be read. It fails within seconds if the storage refuses connections.
func (c *Client) Snapshots(ctx context.Context, tag string) (snapshots []Snapshot, unreadable []string, _ error) {
	all, unreadable, err := c.allSnapshots(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, s := range all {
		s.Tags = s.firstTags()
		if slices.Contains(s.Tags, tag) {
			snapshots = append(snapshots, s)
		}
	}
	return snapshots, unreadable, nil
}

func (c *Client) allSnapshots(ctx context.Context) (all []Snapshot, unreadable []string, _ error) {
	if ids, ok := c.fileIDs(ctx, "snapshots"); ok {
		if known, ok := c.known.lookUp(ids); ok {
			return known, nil, nil
		}
	}

	all, unreadable, err := c.loadSnapshots(ctx, nil)
	if stoppedAt(err) != "" {
		all, unreadable, err = c.loadReadableSnapshots(ctx, err)
	}
	if err != nil {
		return nil, nil, err
	}
	c.known.add(all...)
	return all, unreadable, nil
}

var (
	// restic 0.19 skips a snapshot that it cannot read.
	skippedSnapshotText = regexp.MustCompile(`^Ignoring "(\w+)": `)
	// restic 0.20 exits at the first such snapshot, and gives the beginning of its ID.
	failedSnapshotText = regexp.MustCompile(`^failed to load snapshot (\w+): `)
)

// loadSnapshots returns the snapshots with the IDs, or all if there are none, and the IDs that restic has skipped.
func (c *Client) loadSnapshots(ctx context.Context, ids []string) (snapshots []Snapshot, skipped []string, _ error) {
	list := call{args: append([]string{"snapshots", "--no-lock", "--json"}, ids...), maxRetries: probeRetries}
	list.observe = func(message string) {
		if match := skippedSnapshotText.FindStringSubmatch(message); match != nil {
			skipped = append(skipped, match[1])
		}
	}
	err := c.output(ctx, list, &snapshots)
	return snapshots, skipped, err
}

// loadReadableSnapshots continues after a failure of loadSnapshots at an unreadable snapshot, so that one damaged
// file does not hide all backups. It requests the snapshots by ID, and omits each one at which restic stops.
func (c *Client) loadReadableSnapshots(ctx context.Context, failure error) (snapshots []Snapshot, unreadable []string, _ error) {
	var names strings.Builder
	if err := c.run(ctx, call{args: []string{"list", "--no-lock", "snapshots"}, stdout: &names, maxRetries: probeRetries}); err != nil {
		return nil, nil, err
	}
	ids := strings.Fields(names.String())

	for failure != nil {
		prefix := stoppedAt(failure)
		i := slices.IndexFunc(ids, func(id string) bool { return strings.HasPrefix(id, prefix) })
		if prefix == "" || i < 0 {
			return nil, nil, failure
		}
		unreadable = append(unreadable, ids[i])
		ids = slices.Delete(ids, i, i+1)
		if len(ids) == 0 {
			return nil, unreadable, nil
		}
		snapshots, _, failure = c.loadSnapshots(ctx, ids)
	}
	return snapshots, unreadable, nil
}

// stoppedAt returns the beginning of the ID of the unreadable snapshot at which restic has exited, or "". A lost
// connection says nothing about the snapshot.
func stoppedAt(err error) string {
	if failure, ok := errors.AsType[*Error](err); ok && !errors.Is(err, ErrUnreachable) {
		if match := failedSnapshotText.FindStringSubmatch(failure.last); match != nil {
			return match[1]
		}
	}
	return ""
}
