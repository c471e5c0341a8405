package restore

import (
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// adoptKey decides between the key file that a scheduled backup carries and the key file of this host. The
// host's file is used if it has all keys of the backup. Otherwise the restored node gets a file with the
// keys of both, because the host's other backups still need the host's keys.
func (r *restoration) adoptKey() error {
	staged := r.stage.Path(instance.KeyFile)
	if !exists(staged) {
		return nil
	}
	backupKeys, err := keyring.Load(staged)
	if err != nil {
		return err
	}
	r.backup.Key = backupKeys.Active()

	hostKeys, err := keyring.Load(r.KeyFile)
	if err != nil {
		r.KeyFile = r.in.Path(instance.KeyFile)
		return nil // this host has no usable key file, and the commit sets a damaged one aside
	}
	merged := hostKeys.Merge(backupKeys)
	hostHasAllKeys := len(merged.IDs()) == len(hostKeys.IDs())
	if hostHasAllKeys {
		return os.Remove(staged)
	}
	r.KeyFile = r.in.Path(instance.KeyFile)
	return merged.SaveAs(staged)
}

// stageKey points the restored node at its key file, and sets r.KeyFile to that file. A copy of a node
// gets a file of its own, because it would otherwise rotate or prune the keys of its original.
func (r *restoration) stageKey() error {
	settings, _ := keyring.ReadSettings(r.stage.Path("state")) // the start reports damaged settings
	former := settings.KeyFile
	if r.backup.Key != "" {
		settings = keyring.Settings{KeyFile: r.KeyFile}
	}
	if settings.KeyFile == "" {
		return nil
	}

	ownKeyFile := r.in.Path(instance.KeyFile)
	if r.done.IsCopy && settings.KeyFile != ownKeyFile {
		keys, err := os.ReadFile(settings.KeyFile)
		if err != nil {
			return fmt.Errorf("copy the key file: %w", err)
		}
		if err := os.WriteFile(r.stage.Path(instance.KeyFile), keys, 0o600); err != nil {
			return err
		}
		settings.KeyFile = ownKeyFile
	}
	r.KeyFile = settings.KeyFile
	if former != "" && rebase(former, r.backup.RootDir, r.in.Root) != r.KeyFile && former != r.KeyFile {
		r.done.MovedKey = KeyChange{From: former, To: r.KeyFile}
	}
	return keyring.WriteSettings(r.stage.Path("state"), settings)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
