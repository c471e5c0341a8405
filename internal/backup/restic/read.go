package restic

import (
	"context"
	"encoding/json"
	"io"
	"time"
)

// The calls in this file take no lock, so they work on storage that is full or read-only.

// probeRetries is how often the first request to a repository is repeated.
const probeRetries = 3

// A Snapshot is an entry of a repository's list.
type Snapshot struct {
	ID       string    `json:"id"`
	Time     time.Time `json:"time"`
	Hostname string    `json:"hostname"`
	Paths    []string  `json:"paths"`
	Tags     []string  `json:"tags"`
}

// Snapshots lists the snapshots with a tag. It fails within seconds if the storage refuses connections.
func (c *Client) Snapshots(ctx context.Context, tag string) (snapshots []Snapshot, err error) {
	err = c.output(ctx, call{args: []string{"snapshots", "--no-lock", "--json", "--tag", tag}, maxRetries: probeRetries}, &snapshots)
	return snapshots, err
}

// Dump writes a file of a snapshot to w, or a directory as a tar archive.
func (c *Client) Dump(ctx context.Context, snapshot, path string, w io.Writer) error {
	return c.run(ctx, call{args: []string{"dump", "--no-lock", snapshot, path}, stdout: w})
}

// Restore creates the content of the directory path of a snapshot in dir.
func (c *Client) Restore(ctx context.Context, snapshot, path, dir string, progress func(bytes int64)) error {
	counter := progressCounter{report: progress}
	handle := func(line []byte) {
		var event struct {
			Done int64 `json:"bytes_restored"`
		}
		if json.Unmarshal(line, &event) == nil {
			counter.setTotal(event.Done)
		}
	}
	// The files inherit the SELinux label of dir, which restic would otherwise try to remove.
	args := []string{"restore", "--no-lock", "--json", "--sparse", "--exclude-xattr", "security.selinux", "--target", dir, snapshot + ":" + path}
	return c.run(ctx, call{args: args, stdout: &lineWriter{handle: handle}})
}
