package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// ErrNoRepository is returned for a node that takes no scheduled backups.
var ErrNoRepository = errors.New("the node has no repository: set backups.repository in its configuration, and restart it")

// ExecRestic replaces this process with the bundled restic, for the node's repository if it has one.
func ExecRestic(in *instance.Instance, args []string) error {
	config, err := nodeconfig.LoadSaved(in)
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("the node in %s belongs to root: use sudo", in.Root)
	}
	if err != nil {
		return err
	}
	if !config.Backups.IsSet() {
		binary, err := findRestic()
		if err != nil {
			return err
		}
		return restic.Exec(binary, args, os.Environ())
	}
	in, err = instance.Open(in.Root) // for its ID, which the caller need not have read
	if err != nil {
		return err
	}
	client, err := newRestic(config.Backups, restic.Config{NodeID: in.ID, CacheDir: cacheDir(in)})
	if err != nil {
		return err
	}
	return client.Exec(args)
}

func findRestic() (string, error) {
	dir, err := runtimehost.FindRuntimeDir()
	return filepath.Join(dir, restic.BinaryName), err
}

func cacheDir(in *instance.Instance) string { return filepath.Join(in.BackupsDir(), "cache") }

// newRestic completes cfg with the settings of a repository.
func newRestic(settings nodeconfig.Backups, cfg restic.Config) (*restic.Client, error) {
	if !settings.IsSet() {
		return nil, ErrNoRepository
	}
	binary, err := findRestic()
	if err != nil {
		return nil, err
	}
	cfg.Binary = binary
	cfg.Repository = settings.Repository
	cfg.PasswordFile = settings.PasswordFile
	cfg.EnvironmentFile = settings.EnvironmentFile
	return restic.New(cfg)
}

// knownRepositories is a file in the node's state that lists the addresses at which it has found a
// repository, one on each line.
const knownRepositories = "state/backup-repositories"

func isKnownRepository(in *instance.Instance, address string) (bool, error) {
	data, err := os.ReadFile(in.Path(knownRepositories))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return strings.Contains("\n"+string(data), "\n"+address+"\n"), err
}

func rememberRepository(in *instance.Instance, address string) error {
	data, err := os.ReadFile(in.Path(knownRepositories))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.Write(in.Path(knownRepositories), fmt.Appendln(data, address), 0o600)
}

var (
	errRepositoryGone = errors.New("the repository that was at this address is missing, and is not created again")
	errOwnDisk        = errors.New("the repository would be on the node's own disk, where the node does not create one by itself")
)

// refreshCatalog lists the repository.
func (u *upload) refreshCatalog(ctx context.Context) (*catalog.Catalog, error) {
	snapshots, _, err := u.restic.Snapshots(ctx, catalog.Tag) // The check reports unreadable snapshots.
	if err != nil {
		return nil, err
	}
	content := catalog.New(snapshots)
	u.catalog.Store(content)
	return content, nil
}

// openRepository lists or creates the repository, and removes the locks of runs that were killed.
func (u *upload) openRepository(ctx context.Context) error {
	u.Progress.Step("opening the repository " + u.config.Backups.Repository)
	if err := withFileLock(ctx, u.in, commitLock, func() error { return u.findRepository(ctx) }); err != nil {
		return err
	}
	return u.restic.RemoveStaleLocks(ctx)
}

// findRepository lists the repository. It creates the repository only if the node has never found a
// repository at that address.
func (u *upload) findRepository(ctx context.Context) error {
	settings := u.config.Backups
	address := settings.Repository
	if dir := settings.Dir(); dir != "" {
		address = dir
	}
	isKnown, err := isKnownRepository(u.in, address)
	if err != nil {
		return err
	}

	_, err = u.refreshCatalog(ctx)
	if errors.Is(err, restic.ErrNoRepository) {
		if isKnown {
			return errRepositoryGone
		}
		u.catalog.Store(catalog.New(nil))
		err = u.createRepository(ctx)
	}
	if err != nil || isKnown {
		return err
	}
	if dir := settings.Dir(); dir != "" {
		// The check records the repository's disk, so that nothing is written below the mount point while the disk
		// is absent.
		if err := u.gate.CheckDestination(dir); err != nil {
			return err
		}
	}
	return rememberRepository(u.in, address)
}

// createRepository creates the repository. On the node's own disk, it does so only if an operator has
// started the run.
func (u *upload) createRepository(ctx context.Context) error {
	if dir := u.config.Backups.Dir(); dir != "" {
		parent := filepath.Dir(dir)
		if _, err := os.Stat(parent); err != nil {
			return fmt.Errorf("create the repository: %w: mount its disk, or create that directory", err)
		}
		if err := u.gate.CheckDestination(dir); err != nil {
			return err
		}
		if _, err := os.Stat(dir); err == nil {
			parent = dir
		}
		// An empty mount point looks like any other directory, so only the operator knows whether a disk is
		// missing.
		isOwnDisk := isSameFilesystem(parent, u.in.Root) || isSameFilesystem(parent, "/")
		if isOwnDisk && u.Scheduled {
			return errOwnDisk
		}
		if isOwnDisk {
			u.Progress.Step("Warning: " + dir + " is on the node's own disk, and would be lost along with it")
		}
	}
	u.Progress.Step("creating the repository")
	return u.restic.Init(ctx)
}

func isSameFilesystem(a, b string) bool {
	var first, second unix.Stat_t
	if err := unix.Stat(a, &first); err != nil {
		return false
	}
	if err := unix.Stat(b, &second); err != nil {
		return false
	}
	return first.Dev == second.Dev
}

// withLock runs a command that locks the repository. If the repository is locked already, it removes the
// stale locks and runs the command once more.
func (u *upload) withLock(ctx context.Context, command func() error) error {
	if err := command(); !errors.Is(err, restic.ErrLocked) {
		return err
	}
	if err := u.restic.RemoveStaleLocks(ctx); err != nil {
		return err
	}
	return command()
}

// backup stores one snapshot.
func (u *upload) backup(ctx context.Context, b restic.Backup) (snapshot string, _ error) {
	b.Host = u.config.NodeName
	stored, err := u.restic.Backup(ctx, b)
	u.sent.Add(stored.Added)
	return stored.Snapshot, err
}

// discard removes an incomplete snapshot, so that restic does not offer it as "latest". No run names the
// snapshot, so a restore ignores it even if the removal fails.
func (u *upload) discard(ctx context.Context, snapshot string) {
	if err := u.withLock(ctx, func() error { return u.restic.Forget(ctx, []string{snapshot}) }); err != nil {
		u.Progress.Step(fmt.Sprintf("Warning: the incomplete snapshot %.8s cannot be removed: %v", snapshot, err))
	}
}

// volumeRepository implements [claimdata.Repository].
type volumeRepository struct{ *upload }

func (r volumeRepository) Has(ctx context.Context, snapshot string) bool {
	if r.catalog.Load().Has(snapshot) {
		return true
	}
	content, err := r.refreshCatalog(ctx) // The snapshot may be newer than the list.
	return err == nil && content.Has(snapshot)
}

func (r volumeRepository) Upload(ctx context.Context, data claimdata.Upload) (string, error) {
	v := data.Volume
	b := restic.Backup{
		Path:      catalog.VolumePath(v.Claim),
		Mount:     data.Mount,
		Tags:      catalog.DataTags(r.in.ID, string(v.ClaimUID)),
		Parent:    data.Parent,
		InUse:     data.Pass == claimdata.Live,
		Omit:      data.Omit,
		OmitNames: data.OmitNames,
		Progress:  data.Progress,
	}
	if data.Device != nil {
		b.Path += "/" + claimdata.ImageName
		b.File = data.Device
	}
	if data.Empty {
		b.Tags = append(b.Tags, catalog.EmptyTag)
	}
	if data.Pass == claimdata.Draft {
		b.DraftDir = catalog.DraftDir
		b.Tags = catalog.DraftTags(r.in.ID)
		r.hasDrafts = true
	}
	snapshot, err := r.backup(ctx, b)
	if err != nil && snapshot != "" {
		r.discard(ctx, snapshot)
	}
	if errors.Is(err, restic.ErrFile) {
		return "", fmt.Errorf("%w: %w", claimdata.ErrIncomplete, err)
	}
	return snapshot, err
}

// FailureOf returns an error of a scheduled backup with its remedy, if one is known.
func FailureOf(err error, in *instance.Instance) offsite.Failure {
	f := offsite.Failure{Message: strings.ReplaceAll(err.Error(), "\n", "; ")}
	command := in.Command()
	switch {
	case errors.Is(err, errRepositoryGone):
		f.Hint = fmt.Sprintf(`mount its disk, or check its address; if it is lost, "%[1]s restic init" creates an empty one, and "%[1]s backup --now" fills it`, command)
	case errors.Is(err, errOwnDisk):
		f.Hint = fmt.Sprintf(`mount its disk; or, to create it there, run "%s backup --now"`, command)
	case errors.Is(err, restic.ErrPassword):
		f.Hint = "put the repository's password into backups.passwordFile"
	case errors.Is(err, restic.ErrCredentials):
		f.Hint = "check the credentials in backups.environmentFile, and what the storage permits them"
	case errors.Is(err, restic.ErrUnreachable):
		f.Hint = "check the network and backups.repository; the node keeps trying"
	case errors.Is(err, restic.ErrUnknownCA):
		f.Hint = "the environment file is the one that backups.environmentFile names; a change to its content needs no restart"
	case errors.Is(err, restic.ErrTrafficLimit):
		f.Hint = "the earlier backups are intact, and the node keeps trying; a less frequent backups.schedule needs fewer requests"
	case errors.Is(err, restic.ErrFull):
		f.Hint = "the earlier backups are intact; give the storage more space, or lower backups.retention: " +
			"the node then removes the expired backups, for which a few megabytes must be free"
	case errors.Is(err, restic.ErrLocked):
		f.Hint = "wait for that process; the node removes a lock once it has seen no renewal for 30 minutes"
	case errors.Is(err, claimdata.ErrNoSpace):
		f.Hint = "free some space; or annotate the claim with holdfast.dev/backup=frozen, which needs none, but freezes its pods until its changes are uploaded"
	}
	return f
}
