package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// An outcome is the result of the attempt to store one part.
type outcome struct {
	// Part has no ResticSnapshot unless the attempt has succeeded.
	archive.Part
	// omitted is what the restic snapshot lacks.
	omitted []claimdata.Omission
	failure offsite.Failure
	// gap is set if the part waits for the operator's choice, which failure describes.
	gap coverage.GapKind
	// skipped is the reason why no run can store the part.
	skipped string
	offsite.Reading
}

// A batch is the outcomes of some parts, which no other run stores until the batch is released. So an
// outcome is always newer than what has been committed of its part.
type batch struct {
	outcomes []outcome
	locks    []filelock.Lock
}

func (b batch) release() {
	for _, lock := range b.locks {
		_ = lock.Close() // Nothing is written to it.
	}
}

// commit makes restic snapshots restorable. It stores the node's present state, with an index that names those
// snapshots, and the last good snapshot of every other part.
func (u *job) commit(ctx context.Context, outcomes []outcome) error {
	return nodeaccess.WithLock(ctx, u.Node, nodeaccess.CommitLock, func() error {
		content, err := u.refreshCatalog(ctx)
		if err != nil {
			return err
		}
		c := &commit{job: u, content: content, outcomes: outcomes, previous: u.status().Parts}
		reserved := tempfile.Reserve{Trash: u.Gate.TrashReserve(u.tmpDir)}
		err = u.WithStoreCopy(ctx, u.tmpDir, reserved, func(store string) error {
			if err := c.assemble(ctx, store); err != nil {
				return err
			}
			return c.state.WithContent(u.tmpDir, reserved, func(files io.Reader) error {
				c.fit()
				return c.storeState(ctx, files, reserved)
			})
		})
		if err != nil {
			return err
		}
		u.done.Omitted = c.state.Index.Missing()
		u.updateStatus(ctx, func(s *offsite.Status) {
			s.Parts = c.parts
			s.LacksFUSE = claimdata.CheckFUSE() != nil
		})
		return nil
	})
}

// A commit is one call of [job.commit].
type commit struct {
	*job
	content  *catalog.Catalog
	outcomes []outcome
	state    *nodestate.State
	// previous has the status of each part before the commit, and parts after it.
	previous, parts []offsite.Part
}

// assemble reads the state, and accounts for all data of the node in its index.
func (c *commit) assemble(ctx context.Context, store string) (err error) {
	c.state, err = nodestate.Read(ctx, c.Access, store, nodestate.Options{UsedFiles: c.UsedFiles, HasBackup: c.hasBackup(c.content)})
	if err != nil {
		return err
	}
	c.addKey()

	objects, covered := c.state.Objects, c.state.Coverage
	for _, t := range covered.Targets {
		if err := c.addVolume(ctx, t); err != nil {
			return err
		}
	}
	c.addImages(ctx)

	c.omit(slices.Concat(covered.Omitted, c.Gate.Unbound(ctx, objects))...)
	for _, o := range covered.Omitted {
		if o.Missing {
			c.parts = append(c.parts, offsite.Part{Name: o.Claim, UID: string(objects.Claim(o.Claim).UID), Skipped: o.Reason})
		}
	}
	named := sets.New[string]()
	for _, v := range c.state.Host.Unmet(c.Settings.Backups) {
		// A path that no backup has had is left out, so that a user's template does not change the backup.
		if _, _, hadBackup := c.content.LastWith(c.Node.ID, v.Path, ""); hadBackup && !named.Has(v.Path) && !c.state.Index.Has(v.Path) {
			named.Insert(v.Path)
			c.omit(v.Omission())
		}
	}
	for _, gap := range slices.Concat(covered.Gaps, covered.DiskGaps(c.state.Index.Omitted)) {
		c.omit(gap.Omission())
		c.parts = append(c.parts, offsite.PartOfGap(gap))
	}
	for _, path := range covered.Needless {
		c.parts = append(c.parts, offsite.Part{Name: path, Mode: wellknown.BackupExclude})
	}
	return nil
}

// fit removes the claims for which the complete index has no space, and reports them as failed.
func (c *commit) fit() {
	removed := c.state.Index.FitRun()
	for i, p := range c.parts {
		if removed.Has(p.Name) && p.Skipped == "" {
			c.parts[i].Failure = repository.FailureOf(archive.ErrIndexFull, c.Node)
			c.parts[i].Time = time.Time{}
		}
	}
}

func (c *commit) omit(omitted ...claimdata.Omission) {
	c.state.Index.Omitted = append(c.state.Index.Omitted, omitted...)
}

// addKey adds the key of the encrypted Secrets to the state. The repository's password protects it.
func (c *commit) addKey() {
	settings, err := keyring.ReadSettings(c.Node.Path("state"))
	if err == nil && settings.KeyFile == "" {
		return
	}
	if err == nil {
		_, err = keyring.Load(settings.KeyFile)
	}
	if err != nil {
		const name = "the key of the encrypted Secrets"
		c.state.Omit("", name+": "+err.Error())
		c.parts = append(c.parts, offsite.Part{Name: name, Failure: repository.FailureOf(err, c.Node)})
		return
	}
	c.state.Files = append(c.state.Files, nodestate.File{Name: instance.KeyFile, Path: settings.KeyFile})
}

// statusOf returns the outcome of a part, if the commit has one, and the part's status with that outcome.
func (c *commit) statusOf(name, uid string) (_ offsite.Part, _ *outcome) {
	status := offsite.Part{Name: name, UID: uid}
	for _, o := range c.outcomes {
		if o.Name == name && (uid == "" || o.Identity == uid) {
			status.Failure = o.failure
			status.Gap = o.gap
			status.Skipped = o.skipped
			status.Reading = o.Reading
			return status, &o
		}
	}

	status.Waiting = time.Now()
	for _, p := range c.previous {
		if p.Name == name && p.UID == uid {
			if p.Gap == coverage.Large {
				status.Gap = p.Gap
			}
			status.Failure = p.Failure
			status.Skipped = p.Skipped
			status.Reading = p.Reading
			status.Waiting = cmp.Or(p.Waiting, status.Waiting)
		}
	}
	return status, nil
}

func (c *commit) addVolume(ctx context.Context, t coverage.Target) error {
	if t.IsExcluded() {
		c.omit(t.Omissions()...)
		c.parts = append(c.parts, c.statusOfExcluded(t))
		return nil
	}
	status, o := c.statusOf(t.Claim, string(t.ClaimUID))
	status.Mode, status.Source = t.Mode, t.Source
	status.New = t.IsNew() && (o == nil || o.ResticSnapshot == "" || o.Volume.Length == 0)
	if status.Gap != "" {
		status.Mode = offsite.ModeNone
	}
	run, _, hasBackup := c.content.LastWith(c.Node.ID, status.Name, status.UID)
	switch {
	case o != nil && o.ResticSnapshot != "":
		c.add(status, *o)
	case status.Skipped != "":
		c.add(status, outcome{omitted: []claimdata.Omission{{Claim: t.Claim, Reason: status.Skipped, Missing: true}}})
	case hasBackup:
		earlier, err := c.earlierOutcome(ctx, run, t.Claim)
		if err != nil {
			// The commit must fail. Its restore would lack the volume, although the repository has the volume's data.
			return fmt.Errorf("carry over the last backup of %s: %w", t.Claim, err)
		}
		earlier.IsCarriedOver = status.Failure != offsite.Failure{}
		c.add(status, earlier)
	default:
		reason := cmp.Or(status.Failure.Message, "its first upload had not finished")
		c.add(status, outcome{omitted: []claimdata.Omission{{Claim: t.Claim, Reason: reason, Missing: true}}})
	}
	return nil
}

// statusOfExcluded returns the status of an excluded volume, whose time is that of its last backup. If a directory above
// it has its files, the status is that directory's. Targets are sorted, so that directory has been added already.
func (c *commit) statusOfExcluded(t coverage.Target) offsite.Part {
	status := offsite.Part{Name: t.Claim, UID: string(t.ClaimUID), Mode: t.Mode, Source: t.Source}
	for _, p := range c.previous {
		if p.Name == status.Name && p.UID == status.UID {
			status.Time = p.Time
		}
	}
	outer := c.state.Index.Enclosing(t.Claim)
	for _, p := range c.parts {
		if p.Name == outer {
			status.Mode, status.Source, status.Time = p.Mode, p.Source, p.Time
		}
	}
	return status
}

func (c *commit) addImages(ctx context.Context) {
	if c.Settings.ContainerRuntimeEndpoint != "" {
		c.state.Omit("", "the images, because the runtime is external")
		return
	}
	status, o := c.statusOf(catalog.ImagesName, "")
	if o != nil && o.failure == (offsite.Failure{}) {
		c.add(status, *o)
		return
	}

	earlier := c.earlierImages()
	if reason := c.lackingImages(ctx, earlier.Time, status.Failure); reason != "" {
		earlier.omitted = []claimdata.Omission{{Reason: reason}}
	}
	c.add(status, earlier)
}

// earlierImages returns the images of the last run, or the zero value. Their time is when a run has last compared
// them with the runtime's images.
func (c *commit) earlierImages() outcome {
	runs := c.content.Runs(c.Node.ID)
	if len(runs) == 0 {
		return outcome{}
	}
	last, ok := runs[0].Part(catalog.ImagesName)
	if !ok || !c.content.Has(last.Snapshot) {
		return outcome{}
	}

	compared := c.content.Snapshot(last.Snapshot).Time
	for _, p := range c.previous {
		if p.Name == catalog.ImagesName && p.Time.After(compared) {
			compared = p.Time
		}
	}
	return outcome{Part: archive.Part{Name: last.Name, Identity: last.Identity, ResticSnapshot: last.Snapshot, Time: compared}}
}

func (c *commit) add(status offsite.Part, o outcome) {
	if o.ResticSnapshot != "" {
		c.state.Index.Parts = append(c.state.Index.Parts, o.Part)
	}
	c.omit(o.omitted...)
	status.Time = o.Time
	c.parts = append(c.parts, status)
}

// earlierOutcome returns a volume as an earlier run has it.
func (c *commit) earlierOutcome(ctx context.Context, run catalog.Run, name string) (outcome, error) {
	index, ok := c.indexes[run.ID]
	if !ok {
		err := repository.WithState(ctx, c.restic, run, c.tmpDir, func(source archive.Source) (err error) {
			index, err = archive.ReadIndex(source)
			return err
		})
		if err != nil {
			return outcome{}, err
		}
		c.indexes[run.ID] = index
	}
	index.Follow(run)
	part := index.Part(name)
	if part == nil {
		return outcome{}, fmt.Errorf("%w: its index lacks %s", archive.ErrDamaged, name)
	}
	omitted := slices.DeleteFunc(slices.Clone(index.Omitted), func(o claimdata.Omission) bool { return o.Claim != name })
	return outcome{Part: *part, omitted: omitted}, nil
}

// storeState uploads the state. Its archive is neither compressed nor encrypted, so that restic can
// deduplicate it.
func (c *commit) storeState(ctx context.Context, files io.Reader, reserved tempfile.Reserve) (err error) {
	file, err := tempfile.New(c.tmpDir, reserved)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Remove()) }()

	index := c.state.Index
	if err := archive.WriteUncompressed(file.Writer(), index, files); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}

	run := catalog.Run{Node: c.Node.ID, Store: string(index.StoreUID), Number: 1}
	if earlier := c.content.Runs(c.Node.ID); len(earlier) > 0 {
		run.Number = earlier[0].Number + 1
	}
	for _, p := range index.Parts {
		if !c.content.Has(p.ResticSnapshot) {
			return fmt.Errorf("the snapshot %.8s of %s was removed or changed during the backup", p.ResticSnapshot, p.Name)
		}
		taken := c.content.Snapshot(p.ResticSnapshot).Time.UnixNano()
		run.Parts = append(run.Parts, catalog.Part{Snapshot: p.ResticSnapshot, Name: p.Name, Identity: p.Identity, Origin: p.Origin, Taken: taken})
	}
	for _, o := range index.Omitted {
		if o.Missing && o.Claim != "" {
			run.Missing = append(run.Missing, o.Claim)
		}
	}
	snapshot, err := c.backup(ctx, restic.Backup{Path: catalog.StatePath, File: file.File, Tags: run.AllTags()})
	c.indexes[snapshot] = index
	return err
}
