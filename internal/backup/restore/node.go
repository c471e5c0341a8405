// Package restore restores a node (node.go) or some of its volumes (claim.go), from a backup file or a
// repository (download.go). It also imports a tar archive into a claim, and undoes a restore (undo.go).
//
// A restore checks everything before it changes anything. The volumes are replaced first, and then the
// node's state and its manifests (manifests.go), atomically. A lost host is restored with every transaction that preceded its last backup. A
// restored store is edited before it starts, so that no controller sees a reclaim policy that the operator has
// since changed.
//
// The exported functions lock the instance where they need to.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/backup/inplace"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/backup/prerequisite"
	"github.com/holdfast-dev/holdfast/internal/backup/rootswap"
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// NodeConfig says which backup to restore, and where.
type NodeConfig struct {
	Source
	RootDir string // default: /var/lib/holdfast
	// NewIdentity chooses a new ID and subnet instead of the backup's.
	NewIdentity bool
	// Conflict says what happens to a claim or a host directory that already has data on this host.
	Conflict claimdata.Conflict
	// Exclude names the claims, as NAMESPACE/NAME, and the host directories whose data is not restored.
	Exclude []string
	// DryRun makes all checks, and changes nothing. The node may be running.
	DryRun bool

	// UsedFiles tells the manifests from the other files next to them. It is required.
	UsedFiles nodestate.UsedFiles
	// RecordGone makes the applications in a state directory wait for [Restored.GoneDirectories]. It may be nil.
	RecordGone func(stateDir string, dirs []string) error
	Confirm    Confirm
	Progress   claimdata.Progress
}

// Restored is the result of Restore.
type Restored struct {
	Index archive.Index
	Root  string // the root directory, as an absolute path
	ID    string // the node's ID; "" if its first start will choose one
	// IsCopy indicates that the node is confined to its root directory, because its original may run
	// on this host.
	IsCopy bool
	// Aside is the directory into which the replaced files were moved, or "" if there were none.
	Aside string
	Start Start

	// Retained are the claims that retain the data that they have on this host.
	Retained []string
	// Deferred are the claims on disks, which only Claims can restore.
	Deferred []string
	// Inherited are the pools that the node has taken over from the node that it replaces.
	Inherited []string
	// ReplacedHostPaths are the host directories whose former files an undo brings back.
	ReplacedHostPaths []string
	// LeftHostPaths are the host directories in the backup that were not restored.
	LeftHostPaths []LeftHostPath
	// RemovedManifests are the names of the manifests that are newer than the backup.
	RemovedManifests []string
	// LeftManifests are the names in the manifest directory that stay as they are, and differ from the backup. The
	// backup's versions have the same names in [instance.RestoredManifests].
	LeftManifests []string
	// MissingFiles are the files that the restored settings name, and that this host lacks.
	MissingFiles []prerequisite.Item
	// MissingMounts are what pods mount read-only, and this host lacks after the restore.
	MissingMounts []string
	// GoneDirectories are those that pods wrote at the time of the backup, and that the same node no longer has after the
	// restore. The pods would create them again, and start without their data.
	GoneDirectories []string
	// Substitutions are the settings that name files of the restore's command line.
	Substitutions []Substitution
	// Accounts are the names of the backup's accounts whose revocation this host does not know of.
	Accounts []string
	// MovedKey is set if the encryption key is no longer where the operator had put it.
	MovedKey KeyChange
}

// ErrIdentityInUse is returned when another node on this host has the backup's identity.
var ErrIdentityInUse = errors.New("another node on this host has this identity")

// Node restores a backup into a root directory that is empty or whose node is stopped. Nothing is
// changed until the backup is verified, the store is built and every claim is checked. The volumes are
// then replaced, and last the node's state, atomically.
func Node(ctx context.Context, r NodeConfig) (done Restored, err error) {
	if r.DryRun {
		return r.dryRun(ctx)
	}
	root, release, err := lockRoot(r.RootDir)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, release()) }()

	stage, err := rootswap.NewStage(root)
	if err != nil {
		return done, err
	}
	job := &restoration{NodeConfig: r, stage: stage}
	if err := job.run(ctx); err != nil {
		return job.done, errors.Join(err, stage.Discard())
	}

	r.Progress.Step("replacing the contents of " + root)
	aside, err := stage.Commit(instance.ReplacedByRestore(), job.manifests.Edits, time.Now())
	if exists(aside) {
		job.done.Aside = aside
	}
	return job.done, err
}

// dryRun stages the backup outside the root directory, which it neither creates nor locks.
func (r NodeConfig) dryRun(ctx context.Context) (Restored, error) {
	root, err := filepath.Abs(r.RootDir)
	if err != nil {
		return Restored{}, fmt.Errorf("root directory: %w", err)
	}
	stage, err := rootswap.NewDryRunStage(root)
	if err != nil {
		return Restored{}, err
	}
	job := &restoration{NodeConfig: r, stage: stage}
	present := &instance.Instance{Root: root}
	_, job.running = present.Running()
	if job.running {
		r.Progress.Step(fmt.Sprintf(`The node is running: a restore needs %q first.`, present.DownCommand()))
	}
	err = job.run(ctx)
	return job.done, errors.Join(err, stage.Discard())
}

// A restoration is one call of Restore, up to the replacement of the node's state.
type restoration struct {
	NodeConfig
	// stage is the directory in which the restored state is assembled.
	stage *rootswap.Stage
	// running indicates that the node is running, which only a dry run permits.
	running bool

	backup *archive.Reader
	// in is the restored node. Its ID is empty if the first start will choose an ID.
	in *instance.Instance
	// config has the settings of the restored node.
	config nodeconfig.Config
	// isSameNode indicates that the root directory has the node of the backup, so this is no new host.
	isSameNode bool
	mounts     mounttable.Table
	places     coverage.Places
	manifests  inplace.Plan
	done       Restored
}

func (r *restoration) run(ctx context.Context) (err error) {
	r.done.Root = r.stage.Root
	keyFile := cmp.Or(r.KeyFile, archive.KeyFileOf(r.stage.Root))
	r.KeyFile, err = filepath.Abs(keyFile)
	if err != nil {
		return err
	}

	r.Progress.Step("reading " + r.Name())
	r.backup, err = r.openAll()
	if err != nil {
		return err
	}
	defer r.backup.Close()
	r.warnOfMissing(nil)
	if err := r.stageFiles(); err != nil {
		return err
	}

	store, err := nodeaccess.ReadStore(r.stage.Path(archive.StoreName), r.config.Security.PodSecurity)
	if err != nil {
		return err
	}
	r.done.Accounts, err = r.validAccounts(store)
	if err != nil {
		return err
	}
	restored := nodeaccess.ObjectsOf(store)
	present := r.presentObjects()
	gate := r.config.Gate(r.in).Succeeding(r.backup.ID, restored)
	r.done.Inherited = gate.Inherited()

	cfg := claimdata.SessionConfig{Progress: r.Progress, Backups: r.backups()}
	cfg.Writable = slices.Concat(nodeaccess.RecordedWritable(r.stage.Path()), nodeaccess.RecordedWritable(r.stage.Root))
	cfg.RestoredLinks = r.stage.Path(instance.OwnerLinks)
	cfg.WasFollowed = migrate.LinkHistory{Node: r.in, Gate: gate, Writable: cfg.Writable}.WasFollowed
	if r.running {
		cfg.Agent = freeze.Client{Instance: r.in}
	}
	session := gate.Open(cfg)
	defer func() { err = errors.Join(err, session.Close()) }()
	session.SetObjects(restored, present)

	writtenThen := slices.Concat(restored.WritablePaths(), r.backup.Writable, nodeaccess.RecordedWritable(r.stage.Path()))
	writtenNow := slices.Concat(present.Writable, nodeaccess.RecordedWritable(r.stage.Root))
	if err := r.planManifests(ctx, gate, slices.Concat(writtenThen, writtenNow, present.WritablePaths())); err != nil {
		return err
	}
	r.redirectVolumes(gate)
	r.addHostDirectories(session, writtenThen, writtenNow)
	if err := r.recoverVolumes(ctx, session); err != nil {
		return err
	}
	plan, err := r.check(ctx, session)
	if err != nil {
		return err
	}
	r.done.MissingMounts = r.stillMissing(sets.List(sets.New(store.ReadOnly...).Delete(writtenThen...)), plan)
	r.done.GoneDirectories = r.goneDirectories(plan)
	if err := r.Confirm.ask(ctx, plan); err != nil {
		return err
	}
	announce(r.Progress, plan, r.DryRun)
	source := r.data(r.backup, archive.Selection{Except: r.Exclude}, r.Progress)
	defer source.Close()

	// An early plan changes a volume before the source has been read to its end.
	if r.DryRun || plan.Early {
		if err := source.Verify(ctx, filledClaims(plan)); err != nil {
			return err
		}
	}
	if err := r.stageImages(ctx); err != nil {
		return fmt.Errorf("read the images: %w", err)
	}
	if r.DryRun {
		r.announceManifests()
		return source.Finish(ctx)
	}

	r.Progress.Step("building the store")
	update := func(pv *corev1.PersistentVolume) bool { return gate.UpdateRestored(pv, r.backup.ID, present) }
	if err := r.buildStore(ctx, update); err != nil {
		return err
	}
	r.recordGone()

	// The "holdfast down" of an earlier release has left subPaths mounted, which would show the replaced data.
	if err := volumeplugin.UnmountAll(ctx, r.in.KubeletDir()); err != nil {
		return err
	}

	// No file outside the stage has been changed so far. The steps below replace data.
	if err := applyVolumes(ctx, r.stage.Root, plan, source); err != nil {
		return err
	}
	if err := markClaimsFinished(r.stage.Root, plan); err != nil {
		return err
	}
	if err := gate.Inherit(); err != nil {
		return err
	}
	if err := gate.AddMounts(r.mountsOfUnrestored(plan)); err != nil {
		return err
	}
	r.createDirectories(ctx, session)
	return nil
}

// warnOfMissing warns of the data that the backup was meant to have, except for the known omissions.
func (r *restoration) warnOfMissing(known []claimdata.Omission) {
	reported := sets.New(known...)
	for _, omission := range r.backup.Omitted {
		if omission.Missing && !reported.Has(omission) {
			r.Progress.Step("Warning: this backup is partial, and lacks " + omission.String())
		}
	}
}

// stageFiles assembles the restored state in the stage, except for the store and the manifests.
func (r *restoration) stageFiles() (err error) {
	index := r.backup.Index
	r.done.Index = index
	if index.StoreFormat > etcdstore.Format {
		return fmt.Errorf("%w: format %d, this binary reads up to %d: restore it with that version, %s",
			etcdstore.ErrNewerFormat, index.StoreFormat, etcdstore.Format, index.Holdfast)
	}

	if err := r.backup.ExtractFiles(r.stage.Path()); err != nil {
		return err
	}
	r.done.ID, err = chooseIdentity(r.stage, r.NewIdentity)
	if err != nil {
		return err
	}
	r.in = &instance.Instance{Root: r.stage.Root, ID: r.done.ID}
	r.done.IsCopy, err = hasOriginal(index, r.done.ID, r.stage.Root)
	if err != nil {
		return err
	}

	for _, file := range instance.DroppedByRestore() {
		if err := os.Remove(r.stage.Path(file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for _, file := range instance.PreservedByRestore() {
		if err := r.stage.CopyPresent(file); err != nil {
			return err
		}
	}

	if err := r.adoptKey(); err != nil {
		return err
	}
	if err := r.stageKey(); err != nil {
		return err
	}
	if err := r.stageSettings(); err != nil {
		return err
	}
	r.done.MissingFiles = slices.DeleteFunc(prerequisite.Files(r.config), func(p prerequisite.Item) bool { return exists(p.Where) })
	return nil
}

// validAccounts returns the sorted names of the accounts that the restored node accepts.
func (r *restoration) validAccounts(store storefile.Contents) (names []string, _ error) {
	revoked, err := accounts.ReadRevocations(r.stage.Path("pki"))
	if err != nil {
		return nil, err
	}
	for _, account := range store.Accounts {
		if !revoked.Has(account.UID) {
			names = append(names, account.Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// presentObjects returns the objects of the store that is replaced, as far as it can be read.
func (r *restoration) presentObjects() claimdata.Objects {
	database := etcdstore.DatabaseFile(r.in.Path("etcd"))
	if r.running || !exists(database) {
		return claimdata.Objects{}
	}
	store, _ := nodeaccess.ReadStore(database, r.config.Security.PodSecurity) // a damaged store is the usual reason for a restore
	return nodeaccess.ObjectsOf(store)
}

// check verifies the backup, and that all of its volumes can be restored.
func (r *restoration) check(ctx context.Context, session *claimdata.Session) (*claimdata.Plan, error) {
	for _, claim := range r.Exclude {
		if !r.backup.Has(claim) {
			return nil, fmt.Errorf("--exclude-claim: %w", errNotInBackup(r.backup.Index, claim))
		}
	}

	// The verification takes long, so a first plan finds most reasons for a rejection before it. The second
	// plan has the exact sizes, which the verification has measured.
	plan, err := r.plan(ctx, session)
	if err != nil {
		return nil, err
	}
	mayHavePodsWithoutAgent := r.in.ID != "" && !r.running
	if plan.TouchesVolumes() && mayHavePodsWithoutAgent {
		if err := freeze.CheckNoPods(ctx, r.in); err != nil {
			return nil, err
		}
	}
	if err := r.backup.VerifyAhead(ctx, r.Progress); err != nil {
		return nil, err
	}
	// The verification may have found that the backup omits more claims than its index says.
	r.warnOfMissing(r.done.Index.Omitted)
	r.done.Index = r.backup.Index
	plan, err = r.plan(ctx, session)
	if err != nil {
		return nil, err
	}
	if err := checkStream(r.backup, plan); err != nil {
		return nil, err
	}
	noteSplitTrees(r.backup.Index, plan)
	r.done.Retained = slices.DeleteFunc(plan.Claims(claimdata.Leave), filepath.IsAbs)
	r.done.ReplacedHostPaths = slices.DeleteFunc(plan.Claims(claimdata.Replace), coverage.IsClaim)
	r.done.Deferred = plan.Claims(claimdata.Defer)
	return plan, nil
}

// mountsOfUnrestored returns the backup's records of the mounts whose volumes a plan does not place.
func (r *restoration) mountsOfUnrestored(plan *claimdata.Plan) []presence.Record {
	return slices.DeleteFunc(slices.Clone(r.backup.Mounts), func(m presence.Record) bool {
		path := r.throughLinks(m.Path)
		hasFiles := slices.ContainsFunc(r.done.LeftHostPaths, func(left LeftHostPath) bool { return left.Name == m.Path && errors.Is(left.Cause, errHasFiles) })
		return hasFiles || slices.ContainsFunc(plan.Changes, func(c *claimdata.Change) bool { return c.Volume.Claim == m.Path || c.Volume.Path == path })
	})
}

// buildStore converts the staged copy of the store into an etcd data directory, after passing each of its
// PersistentVolumes to edit.
func (r *restoration) buildStore(ctx context.Context, edit func(*corev1.PersistentVolume) (changed bool)) error {
	storeCopy := r.stage.Path(archive.StoreName)
	if err := storefile.EditVolumes(storeCopy, edit); err != nil {
		return err
	}
	if err := etcdstore.Restore(ctx, r.stage.Path("etcd"), storeCopy, time.Now(), slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	return os.Remove(storeCopy)
}

// EmptyStore moves a stopped node's store aside and returns its new path. The next start creates an
// empty store.
func EmptyStore(in *instance.Instance) (aside string, err error) {
	root, release, err := lockRoot(in.Root)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, release()) }()
	if _, err := os.Stat(in.Path("etcd")); err != nil {
		return "", fmt.Errorf("there is no store to move aside: %w", err)
	}
	return rootswap.Aside(root, "etcd", time.Now())
}

// lockRoot creates the root directory if needed, locks it, and completes any committed restore that
// was interrupted.
func lockRoot(root string) (abs string, release func() error, err error) {
	abs, err = filepath.Abs(root)
	if err != nil {
		return "", nil, fmt.Errorf("root directory: %w", err)
	}
	if err := os.MkdirAll(abs, 0o755); err != nil {
		return "", nil, fmt.Errorf("create the root directory: %w", err)
	}

	in := &instance.Instance{Root: abs}
	release, err = in.Lock()
	if errors.Is(err, instance.ErrRunning) {
		err = fmt.Errorf(`%w: stop it first, with %q`, err, in.DownCommand())
	}
	if err != nil {
		return "", nil, err
	}
	if err := rootswap.Finish(abs); err != nil {
		return "", nil, errors.Join(err, release())
	}
	return abs, release, nil
}

// chooseIdentity returns the ID of the restored node, or "" if its first start will choose an ID. It
// removes the backup's identity from the stage if that is not used. An existing identity wins, because the
// bridge and the containers of the existing node are named after it.
func chooseIdentity(stage *rootswap.Stage, newIdentity bool) (id string, err error) {
	inBackup, err := instance.Open(stage.Path())
	if err != nil {
		return "", err
	}
	existing, err := instance.Open(stage.Root)
	switch {
	case err == nil:
		return existing.ID, os.Remove(stage.Path(archive.InstanceName))
	case !errors.Is(err, instance.ErrNone):
		return "", err
	case newIdentity:
		return "", os.Remove(stage.Path(archive.InstanceName))
	}

	others, err := instance.DefaultRegistry.Others(stage.Root)
	if err != nil {
		return "", err
	}
	for _, other := range others {
		if other.ID == inBackup.ID {
			return "", fmt.Errorf("%w: the one in %s (uninstall that, or restore with --new-identity)", ErrIdentityInUse, other.Root)
		}
	}
	return inBackup.ID, nil
}
