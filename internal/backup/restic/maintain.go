package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// lockTimeout is how long a backup waits for another node to finish its maintenance. It is shorter than
// stallTimeout.
const lockTimeout = "4m"

// Init creates the repository. It fails if the repository exists.
func (c *Client) Init(ctx context.Context) error {
	return c.run(ctx, call{args: []string{"init"}, maxRetries: probeRetries})
}

// A Policy says how many snapshots of each period are retained.
type Policy struct{ Last, Hourly, Daily, Weekly, Monthly int }

// args returns restic's flags for the policy, with a count and a duration for each period. The counts
// protect the history from a clock that jumps ahead. The durations protect new snapshots once that clock
// is corrected, when the snapshots from the future fill the counts.
func (p Policy) args() []string {
	args := []string{"--keep-last", strconv.Itoa(p.Last)}
	for _, period := range []struct {
		name   string
		count  int
		within string
	}{
		{"hourly", p.Hourly, fmt.Sprintf("%dh", p.Hourly)},
		{"daily", p.Daily, fmt.Sprintf("%dd", p.Daily)},
		{"weekly", p.Weekly, fmt.Sprintf("%dd", 7*p.Weekly)},
		{"monthly", p.Monthly, fmt.Sprintf("%dm", p.Monthly)},
	} {
		if period.count > 0 {
			args = append(args, "--keep-"+period.name, strconv.Itoa(period.count), "--keep-within-"+period.name, period.within)
		}
	}
	return args
}

// Expired returns the IDs of the snapshots with all of tags that a policy does not retain. It applies the
// policy to each group of snapshots that agree in groupBy, and removes nothing.
func (c *Client) Expired(ctx context.Context, policy Policy, groupBy string, tags []string) (ids []string, _ error) {
	var groups []struct {
		Remove []Snapshot `json:"remove"`
	}
	args := []string{"forget", "--dry-run", "--no-lock", "--json", "--group-by", groupBy, "--tag", strings.Join(tags, ",")}
	if err := c.output(ctx, call{args: append(args, policy.args()...)}, &groups); err != nil {
		return nil, err
	}
	for _, group := range groups {
		for _, snapshot := range group.Remove {
			ids = append(ids, snapshot.ID)
		}
	}
	return ids, nil
}

// Forget removes snapshots, but not their data.
func (c *Client) Forget(ctx context.Context, ids []string) error {
	const maxArguments = 1000
	for batch := range slices.Chunk(ids, maxArguments) {
		if err := c.run(ctx, call{args: append([]string{"forget", "--quiet"}, batch...), maxRetries: 10}); err != nil {
			return err
		}
	}
	return nil
}

// Prune removes the data that no snapshot needs.
func (c *Client) Prune(ctx context.Context) error {
	return c.run(ctx, call{args: []string{"prune", "--quiet", "--max-unused", "10%"}})
}

// PruneFull is Prune for storage that is full. It first deletes the packs that need no repacking.
func (c *Client) PruneFull(ctx context.Context) error {
	if err := c.run(ctx, call{args: []string{"prune", "--quiet", "--max-repack-size", "0"}}); err != nil {
		return err
	}
	if err := c.Prune(ctx); !errors.Is(err, ErrFull) {
		return err
	}
	return nil // What the first step has freed may suffice.
}

// Subsets is the number of parts into which checks divide a repository's data. A pack stays in its part.
const Subsets = 20

// Check checks the structure of the repository, and reads a subset of its data, counted from 1. The subset 0
// is all data. With an error, it returns the packs that it has found damaged.
func (c *Client) Check(ctx context.Context, subset int) (brokenPacks []string, _ error) {
	read := "--read-data"
	if subset > 0 {
		read = fmt.Sprintf("--read-data-subset=%d/%d", subset, Subsets)
	}
	var summary struct {
		BrokenPacks []string `json:"broken_packs"`
	}
	var finding string
	err := c.run(ctx, call{
		args:   []string{"check", "--json", read},
		stdout: &lineWriter{handle: func(line []byte) { _ = json.Unmarshal(line, &summary) }}, // Other lines say nothing.
		// The findings end with restic's advice, which would lose data that the node still has.
		tolerate: func(_, message string) bool {
			finding = cmp.Or(finding, message)
			return message != finding
		},
	})
	return summary.BrokenPacks, err
}

// Repair removes the data that is damaged or missing from the index, so that a backup stores it again. It
// changes no snapshot. Copies of the broken packs are left in dir.
func (c *Client) Repair(ctx context.Context, brokenPacks []string, dir string) error {
	// The packs come first: without their entries in the index, their intact data could not be salvaged.
	if len(brokenPacks) > 0 {
		if err := c.run(ctx, call{args: append([]string{"repair", "packs", "--quiet"}, brokenPacks...), dir: dir}); err != nil {
			return err
		}
	}
	return c.run(ctx, call{args: []string{"repair", "index", "--quiet"}})
}
