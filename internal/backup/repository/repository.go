// Package repository connects a node's settings to restic, for both scheduled backups and restores. It also
// names the remedies for the failures of a repository.
package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// WithState downloads the archive of a run's state into a temporary file in dir, and runs use with that
// file. A run is one scheduled backup; see [catalog.Run].
func WithState(ctx context.Context, client *restic.Client, run catalog.Run, dir string, use func(archive.Source) error) (err error) {
	file, err := tempfile.New(dir, tempfile.Reserve{})
	if err != nil {
		return err
	}
	defer file.Close()
	// The file is unlinked at once. It will contain the node's keys, so not even a killed command may leave it
	// behind.
	if err := os.Remove(file.Name()); err != nil {
		return err
	}
	if err := client.Dump(ctx, run.ID, catalog.StatePath, file.File); err != nil {
		return fmt.Errorf("read the backup of %s: %w", catalog.FormatTime(run.Time), err)
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return use(archive.Source{Input: file.File})
}

// ErrNone is returned for a node that takes no scheduled backups.
var ErrNone = errors.New("the node has no repository: set backups.repository in its configuration, and restart it")

// ExecRestic replaces this process with the bundled restic, for the node's repository if it has one.
// environmentFile, if set, has the storage's credentials in place of the node's file.
func ExecRestic(in *instance.Instance, environmentFile string, args []string) error {
	config, err := nodeconfig.LoadSaved(in)
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("the node in %s belongs to root: use sudo", in.Root)
	}
	if err != nil {
		return err
	}
	if !config.Backups.IsSet() {
		return execPlainRestic(environmentFile, args)
	}
	config.Backups.EnvironmentFile = cmp.Or(environmentFile, config.Backups.EnvironmentFile)
	in, err = instance.Open(in.Root) // for its ID, which the caller need not have read
	if err != nil {
		return err
	}
	client, err := NewClient(config.Backups, restic.Config{NodeID: in.ID, CacheDir: CacheDir(in)})
	if err != nil {
		return err
	}
	return client.Exec(args)
}

func execPlainRestic(environmentFile string, args []string) error {
	binary, err := findRestic()
	if err != nil {
		return err
	}
	var variables []string
	if environmentFile != "" {
		variables, err = restic.ReadEnvironment(environmentFile)
		if err != nil {
			return err
		}
	}
	// Of two variables with one name, a Go program uses the first.
	return restic.Exec(binary, args, append(variables, os.Environ()...))
}

func findRestic() (string, error) {
	dir, err := runtimehost.FindRuntimeDir()
	return filepath.Join(dir, restic.BinaryName), err
}

// CacheDir returns the directory of restic's cache.
func CacheDir(in *instance.Instance) string { return filepath.Join(in.BackupsDir(), "cache") }

// NewClient completes cfg with the settings of a repository.
func NewClient(settings nodeconfig.Backups, cfg restic.Config) (*restic.Client, error) {
	if !settings.IsSet() {
		return nil, ErrNone
	}
	binary, err := findRestic()
	if err != nil {
		return nil, err
	}
	cfg.Binary = binary
	cfg.Repository = settings.Repository
	cfg.Dir = settings.Dir()
	cfg.PasswordFile = settings.PasswordFile
	cfg.EnvironmentFile = settings.EnvironmentFile
	return restic.New(cfg)
}
