package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A Selection chooses among claims, which it names as NAMESPACE/NAME. The zero value selects all.
type Selection struct {
	Only   []string // if not empty, no other claim is selected
	Except []string
}

// Has reports whether a claim is selected.
func (s Selection) Has(claim string) bool {
	if slices.Contains(s.Except, claim) {
		return false
	}
	return len(s.Only) == 0 || slices.Contains(s.Only, claim)
}

// CreateConfig says which node to back up, and where.
type CreateConfig struct {
	Instance *instance.Instance
	// File is the absolute path of the backup, without symlinks. If it is empty, the backup is written
	// to Output.
	File   string
	Output io.Writer

	// Volumes includes the data of the claims that Claims selects.
	Volumes bool
	Claims  Selection
	// Images are the node's images that may be in no registry. The backup names them as omitted.
	Images   []string
	Progress claimdata.Progress
}

// Created is the result of Create.
type Created struct {
	Placement
	// KeyFile is needed to restore the backup. It is "" if the backup is not encrypted.
	KeyFile string
	Omitted []claimdata.Omission
}

// Missing returns the claims whose data should be in the backup, and could not be read.
func (c Created) Missing() (missing []claimdata.Omission) {
	for _, o := range c.Omitted {
		if o.Missing {
			missing = append(missing, o)
		}
	}
	return missing
}

// Create writes a backup of the node, whether or not it is running. A claim that is known to be unreadable
// beforehand is left out, so that one lost disk does not prevent the backup of all other claims. An
// existing file is replaced only once the backup is complete, and only if the replacement loses no data.
func Create(ctx context.Context, c CreateConfig) (Created, error) {
	var done Created
	err := withNode(c.Instance, func(a access) error {
		b := &creation{CreateConfig: c, access: a, dir: a.tempDir()}
		if c.File != "" {
			b.dir = filepath.Dir(c.File)
			if err := a.gate.CheckDestination(b.dir); err != nil {
				return err
			}
		}
		b.reserved = reserveFor(b.dir, a.in.Root, a.gate)
		if !c.Volumes {
			b.reserved.node = 0 // The state of a node whose disk is full can still be saved.
		}

		c.Progress.Step("copying the store")
		err := a.withStoreCopy(ctx, b.dir, b.reserved, func(store string) error { return b.run(ctx, store) })
		done = b.done
		if err != nil {
			return err
		}
		offsite.RecordCopies(a.in, b.copied, time.Now())
		return nil
	})
	return done, err
}

// A creation is one call of Create.
type creation struct {
	CreateConfig
	access

	dir      string // for temporary files
	reserved reserve
	done     Created
	copied   []types.UID // the claims whose data is in the backup
}

// run writes the backup. store is the path of a copy of the store.
func (b *creation) run(ctx context.Context, store string) (err error) {
	encryption, err := keyring.ReadSettings(b.in.Path("state"))
	if err != nil {
		return err
	}
	b.done.KeyFile = encryption.KeyFile
	// A restore that ends during the backup may have replaced a claim after the backup had read it.
	wasRestoring := isRestoreUnfinished(b.in.Root)

	// The files are created before the volumes are measured, because a volume may contain them.
	var file *tempFile
	output := b.Output
	backups := streamFiles(b.Output)
	if b.File != "" {
		file, err = newTempFile(b.dir, b.reserved)
		if err != nil {
			return fmt.Errorf("write %s: %w", b.File, err)
		}
		defer func() { err = errors.Join(err, file.remove()) }()
		output = file.writer()
		backups = backupsBeside(b.File)
	}

	b.Progress.Step("reading manifests, certificates and settings")
	s, err := readState(b.in, b.gate, store, stateOptions{backups: backups})
	if err != nil {
		return err
	}
	if len(b.Images) > 0 {
		reason := "these images, which may be in no registry; keep a copy of each: " + strings.Join(b.Images, ", ")
		s.index.Omitted = append(s.index.Omitted, claimdata.Omission{Reason: reason})
	}

	var unreadable []string
	err = s.withContent(b.dir, b.reserved, func(content io.Reader) error {
		if !b.Volumes {
			return b.writeWithoutVolumes(output, s, content)
		}
		if b.File != "" {
			backups = backupsBeside(b.File) // withContent has added a temporary file.
		}
		return b.withClaims(ctx, b.Progress, backups, func(session *claimdata.Session) (err error) {
			unreadable, err = b.survey(ctx, session, s)
			if err != nil {
				return err
			}
			return b.write(output, func(w io.Writer) error { return writeWithVolumes(ctx, w, s, content, session) })
		})
	})
	b.done.Omitted = s.index.Omitted
	if err != nil || file == nil {
		return err
	}

	next := successor{
		Index:             s.index,
		withVolumes:       b.Volumes,
		claims:            b.Claims,
		objects:           s.objects,
		unreadable:        unreadable,
		hasIntactCopy:     b.gate.HasIntactCopy,
		restoreUnfinished: wasRestoring || isRestoreUnfinished(b.in.Root),
	}
	b.done.Placement, err = place(file, b.File, next, KeyFileOf(b.in.Root))
	return err
}

// writeWithoutVolumes writes a backup that has only the state, and names all volumes as omitted.
func (b *creation) writeWithoutVolumes(output io.Writer, s *state, content io.Reader) error {
	volumes := omitVolumes(s.objects, "--volumes includes it")
	s.index.Omitted = slices.Concat(s.index.Omitted, volumes, b.gate.Unbound(s.objects))
	s.omitHostPaths(nil)
	return b.write(output, func(w io.Writer) error { return writeArchive(w, s.index, content) })
}

// omitVolumes names the data of all claims as omitted. It touches no volume.
func omitVolumes(objects claimdata.Objects, reason string) []claimdata.Omission {
	volumes, others := objects.List()
	var omitted []claimdata.Omission
	for _, v := range volumes {
		omitted = append(omitted, claimdata.Omission{Claim: v.Claim, Reason: reason})
	}
	return append(omitted, others...)
}

// write runs archive with a writer that leads to output, and that encrypts if the node does.
func (b *creation) write(output io.Writer, archive func(io.Writer) error) error {
	name := b.File
	if name == "" {
		name = "the backup"
	}
	b.Progress.Step("writing " + name)
	buffered := bufio.NewWriterSize(output, streamBuffer)
	err := seal(b.in, buffered, archive)
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// survey adds the selected volumes to the index, and names all other volumes as omitted. It returns the
// claims that are not selected and whose data cannot be read.
func (b *creation) survey(ctx context.Context, session *claimdata.Session, s *state) (unreadable []string, _ error) {
	for _, claim := range b.Claims.Only {
		if _, err := s.objects.Find(claim); err != nil {
			return nil, fmt.Errorf("--claim %s: %w", claim, err)
		}
	}
	for _, claim := range b.Claims.Except {
		if s.objects.Claim(claim) == nil {
			b.Progress.Step(fmt.Sprintf("Warning: --exclude-claim %s: the node has no such claim", claim))
		}
	}

	b.Progress.Step("measuring the claims")
	session.SetObjects(s.objects)
	volumes, others := s.objects.List()
	for _, v := range volumes {
		if !b.Claims.Has(v.Claim) {
			s.index.Omitted = append(s.index.Omitted, claimdata.Omission{Claim: v.Claim, Reason: "it is excluded"})
			if session.Check(ctx, v) != nil {
				unreadable = append(unreadable, v.Claim)
			}
			continue
		}
		omittedInside, err := session.Survey(ctx, v)
		if err != nil {
			isMissing := !errors.Is(err, claimdata.ErrNoData)
			omission := claimdata.Omission{Claim: v.Claim, Reason: err.Error(), Missing: isMissing}
			s.index.Omitted = append(s.index.Omitted, omission)
			continue
		}
		s.index.Volumes = append(s.index.Volumes, v)
		b.copied = append(b.copied, v.ClaimUID)
		s.index.Omitted = append(s.index.Omitted, omittedInside...)
	}
	s.index.Omitted = slices.Concat(s.index.Omitted, others, b.gate.Unbound(s.objects))
	s.omitHostPaths(s.index.Volumes)
	return unreadable, context.Cause(ctx)
}
