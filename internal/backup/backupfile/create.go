// Package backupfile writes a backup of a node, or the data of one claim, to a file or a stream.
//
// A backup never replaces a file that may have the last copy of a claim's data; see placement.go.
package backupfile

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// Config says which node to back up, and where.
type Config struct {
	Instance *instance.Instance
	// File is the absolute path of the backup, without symlinks. If it is empty, the backup is written
	// to Output.
	File   string
	Output io.Writer

	// Volumes includes the data of the claims and host directories that Claims selects.
	Volumes bool
	Claims  archive.Selection
	// Images are the node's images that may be in no registry. The backup names them as omitted.
	Images    []string
	UsedFiles nodestate.UsedFiles
	Progress  claimdata.Progress
}

// Created is the result of Create.
type Created struct {
	Placement
	// KeyFile is needed to restore the backup. It is "" if the backup is not encrypted.
	KeyFile string
	Omitted []claimdata.Omission
}

// Missing returns the omissions that the operator has not chosen.
func (c Created) Missing() (missing []claimdata.Omission) {
	for _, o := range c.Omitted {
		if o.Missing {
			missing = append(missing, o)
		}
	}
	return missing
}

// Create writes a backup of the node, whether or not it is running. A claim that cannot be read is left
// out, so that it does not prevent the backup of all other claims; see [creation.runUntilComplete]. An
// existing file is replaced only once the backup is complete, and only if the replacement loses no data.
func Create(ctx context.Context, c Config) (Created, error) {
	var done Created
	err := nodeaccess.With(c.Instance, func(a nodeaccess.Access) error {
		if err := a.CheckManifestDir(ctx); err != nil {
			return err
		}
		b := &creation{Config: c, Access: a, dir: a.TempDir(), failed: map[string]error{}}
		if c.File != "" {
			b.dir = filepath.Dir(c.File)
			if err := a.Gate.Disks.CheckResponds(ctx, b.dir); err != nil {
				return fmt.Errorf("write %s: %w", c.File, err)
			}
			if err := a.Gate.Disks.CheckDestination(b.dir); err != nil {
				return err
			}
		}
		b.reserved = tempfile.ReserveFor(b.dir, a.Node.Root, a.Gate)
		if !c.Volumes {
			b.reserved.Node = 0 // The state of a node whose disk is full can still be saved.
		}

		c.Progress.Step("copying the store")
		err := a.WithStoreCopy(ctx, b.dir, b.reserved, func(store string) error { return b.runUntilComplete(ctx, store) })
		done = b.done
		if err != nil {
			return err
		}
		offsite.RecordCopies(a.Node, b.volumes, time.Now())
		return nil
	})
	return done, err
}

// A creation is one call of Create.
type creation struct {
	Config
	nodeaccess.Access

	dir      string // for temporary files
	reserved tempfile.Reserve
	done     Created
	volumes  []*claimdata.Volume // those whose data is in the backup
	targets  []coverage.Target
	// failed has the error of each claim that has failed during an earlier attempt.
	failed map[string]error
}

// runUntilComplete starts over without each claim that fails while it is read. A backup begins with its index, which
// must name all that is omitted. A stream cannot be written again, so it retracts such a claim instead. If even
// that fails, the stream fails as a whole.
func (b *creation) runUntilComplete(ctx context.Context, store string) error {
	for {
		err := b.run(ctx, store)
		failure, ok := errors.AsType[*archive.ReadError](err)
		if !ok {
			return err
		}
		if b.File == "" {
			return fmt.Errorf("%w; to save the other claims, write to a file, or add --exclude-claim", err)
		}
		for _, claim := range failure.Claims {
			b.failed[claim] = failure.Err
		}
		b.Progress.Step(fmt.Sprintf("Warning: starting over without %v", failure))
	}
}

// run writes the backup. store is the path of a copy of the store.
func (b *creation) run(ctx context.Context, store string) (err error) {
	encryption, err := keyring.ReadSettings(b.Node.Path("state"))
	if err != nil {
		return err
	}
	b.done.KeyFile = encryption.KeyFile
	// A restore that ends during the backup may have replaced a claim after the backup had read it.
	wasRestoring := unfinished.Exists(b.Node.Root)

	// The files are created before the volumes are measured, because a volume may contain them.
	var file *tempfile.File
	output := b.Output
	backups := archive.StreamFiles(b.Output)
	if b.File != "" {
		file, err = tempfile.New(b.dir, b.reserved)
		if err != nil {
			return fmt.Errorf("write %s: %w", b.File, err)
		}
		defer func() { err = errors.Join(err, file.Remove()) }()
		output = file.Writer()
		backups = archive.BackupsBeside(b.File)
	}

	b.Progress.Step("reading manifests, certificates and settings")
	hasBackup := offsite.BackedUpDirectories(b.Node, b.Settings.Backups.Repository).Has
	s, err := nodestate.Read(ctx, b.Access, store, nodestate.Options{UsedFiles: b.UsedFiles, HasBackup: hasBackup, Backups: backups})
	if err != nil {
		return err
	}
	if len(b.Images) > 0 {
		reason := "these images, which may be in no registry; keep a copy of each: " + strings.Join(b.Images, ", ")
		s.Index.Omitted = append(s.Index.Omitted, claimdata.Omission{Reason: reason})
	}

	var unreadable []string
	err = s.WithContent(b.dir, b.reserved, func(content io.Reader) error {
		if !b.Volumes {
			return b.writeWithoutVolumes(ctx, output, s, content)
		}
		if b.File != "" {
			backups = archive.BackupsBeside(b.File) // WithContent has added a temporary file.
		}
		return b.WithClaims(ctx, b.Progress, backups, func(session *claimdata.Session) (err error) {
			unreadable, err = b.survey(ctx, session, s)
			if err != nil {
				return err
			}
			return b.writeWithVolumes(ctx, output, s, content, session)
		})
	})
	b.done.Omitted = s.Index.Missing()
	b.volumes = s.Index.AllVolumes()
	if err != nil || file == nil {
		return err
	}

	next := successor{
		Index:             s.Index,
		withVolumes:       b.Volumes,
		claims:            b.Claims,
		objects:           s.Objects,
		targets:           b.targets,
		unreadable:        unreadable,
		hasIntactCopy:     func(v *claimdata.Volume) bool { return b.Gate.HasIntactCopy(ctx, v) },
		restoreUnfinished: wasRestoring || unfinished.Exists(b.Node.Root),
	}
	b.done.Placement, err = place(file, b.File, next, archive.KeyFileOf(b.Node.Root))
	return err
}

// writeWithVolumes writes a backup with the surveyed volumes, and updates the index to say what the backup has.
func (b *creation) writeWithVolumes(ctx context.Context, output io.Writer, s *nodestate.State, content io.Reader, session *claimdata.Session) error {
	s.Index.Fit()
	volumes := archive.Volumes{Session: session, Groups: coverage.Groups(s.Index.Volumes, s.VolumesOfPods)}
	if b.File == "" {
		volumes.OnRetract = func(omitted []claimdata.Omission) { s.Index.Omit(omitted...) }
	}
	return b.write(output, func(w io.Writer) error { return archive.WriteWithVolumes(ctx, w, s.Index, content, volumes) })
}

// writeWithoutVolumes writes a backup that has only the state, and names all volumes as omitted.
func (b *creation) writeWithoutVolumes(ctx context.Context, output io.Writer, s *nodestate.State, content io.Reader) error {
	s.OmitVolumes("--volumes includes it")
	s.Index.Omitted = append(s.Index.Omitted, b.Gate.Unbound(ctx, s.Objects)...)
	return b.write(output, func(w io.Writer) error { return archive.Write(w, s.Index, content) })
}

// write runs write with a writer that leads to output, and that encrypts if the node does.
func (b *creation) write(output io.Writer, write func(io.Writer) error) error {
	name := b.File
	if name == "" {
		name = "the backup"
	}
	b.Progress.Step("writing " + name)
	buffered := bufio.NewWriterSize(output, archive.StreamBuffer)
	err := archive.Seal(b.Node, buffered, write)
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
