package backupmodel

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

// A source is a kind of backup.
type source struct {
	name string
	// backUp returns the arguments and the input with which a restore reads the backup. The backup must succeed.
	backUp func(h *host) command

	hasVolumes bool
	omitsGit   bool
	// isSlow indicates that a test generates only one host for it, unless -seeds is set. restic starts for each volume.
	isSlow bool
	// isOld indicates a backup by an earlier release, which has no symlinks.
	isOld bool
	// isOfOtherNode indicates a backup that has nothing of the generated host.
	isOfOtherNode bool
}

var sources = []source{
	{name: "file", hasVolumes: true, backUp: func(h *host) command { return backUpToFile(h, holdfastBin) }},
	{name: "stream", hasVolumes: true, backUp: func(h *host) command {
		return command{args: []string{"-"}, input: h.holdfast("backup", "--volumes", "-")}
	}},
	{name: "scheduled", hasVolumes: true, isSlow: true, backUp: backUpToRepository},
	{name: "snapshot", omitsGit: true, backUp: writeSnapshot},
}

func backUpToFile(h *host, binary string) command {
	file := filepath.Join(h.t.TempDir(), "node.tar.zst")
	h.mustRun(command{program: binary, args: []string{"backup", "--volumes", file}})
	return command{args: []string{file}}
}

func backUpToRepository(h *host) command {
	h.holdfast("backup", "--now")
	_, cfg := h.open()
	at := time.Now().Add(time.Second).Format(time.DateTime) // A running node may add later backups.
	return command{args: []string{"--repository", cfg.Backups.Repository, "--password-file", cfg.Backups.PasswordFile, "--at", at}}
}

// writeSnapshot does what the agent does every twelve hours.
func writeSnapshot(h *host) command {
	in, cfg := h.open()
	dir, log := h.t.TempDir(), slog.New(slog.DiscardHandler)
	copyStore := func(ctx context.Context, w io.Writer) error {
		return etcdstore.SnapshotDir(ctx, in.Path("etcd"), log, w)
	}
	if _, isRunning := in.Running(); isRunning {
		copyStore = control.NewClient(in.ControlSocket()).Store
	}
	writer := nodesnapshot.NewWriter(nodesnapshot.WriterConfig{
		Instance:  in,
		Settings:  nodeconfig.Snapshots{Dir: dir},
		Store:     func(w io.Writer) error { return copyStore(h.t.Context(), w) },
		Gate:      cfg.Gate(in),
		UsedFiles: inspect.UsedFiles,
		Log:       log,
	})
	h.must(writer.Write(h.t.Context(), 1, ""))

	files, err := filepath.Glob(dir + "/*.tar.gz")
	h.must(err)
	return command{args: files}
}

func (h *host) open() (*instance.Instance, nodeconfig.Config) {
	in, err := instance.Open(h.root)
	h.must(err)
	cfg, err := nodeconfig.LoadSaved(in)
	h.must(err)
	return in, cfg
}

// frozenSource returns the backup file in the archive of a release; see hack/freeze-release.
func frozenSource(archive string) source {
	return source{name: filepath.Base(archive), isOld: true, isOfOtherNode: true, backUp: func(h *host) command {
		const backup = "var/lib/backups/node.tar.gz"
		dir := h.t.TempDir()
		disktest.Run(h.t, "tar", "--extract", "--file", archive, "--directory", dir, backup)
		// The host directories of that node are in /var/lib, so the restore gets its own.
		privateVar := []string{"unshare", "--mount", "sh", "-c", `mount -t tmpfs tmpfs /var/lib && exec "$@"`, "sh"}
		return command{prefix: privateVar, args: []string{filepath.Join(dir, backup)}}
	}}
}

// wantFrozenManifest checks that the restore of a frozen backup has brought its manifests.
func (h *host) wantFrozenManifest() {
	if _, err := os.Stat(filepath.Join(h.realManifests, "notes.yaml")); err != nil {
		h.t.Errorf("a manifest of the backup is not restored: %v", err)
	}
}
