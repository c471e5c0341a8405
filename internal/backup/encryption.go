package backup

import (
	"cmp"
	"fmt"
	"io"
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring/sealedfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// seal calls write with a writer that leads to w. That writer encrypts if the node encrypts its Secrets,
// because the manifests and keys in a backup are as sensitive as the Secrets.
func seal(in *instance.Instance, w io.Writer, write func(io.Writer) error) error {
	sealed, err := sealedfile.NewWriter(w, in.Path("state"))
	if err != nil {
		return err
	}
	if err := write(sealed); err != nil {
		return err
	}
	return sealed.Close()
}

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
	r.backup.key = backupKeys.Active()

	hostKeys, err := keyring.Load(r.KeyFile)
	if err != nil {
		r.KeyFile = r.in.Path(instance.KeyFile)
		return nil //nolint:nilerr // this host has no usable key file, and the commit sets a damaged one aside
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
	if r.backup.key != "" {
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

// KeyFileOf returns the key file that the node in root uses, or would use.
func KeyFileOf(root string) string {
	in := instance.Instance{Root: root}
	settings, _ := keyring.ReadSettings(in.Path("state")) // with damaged settings, the default is the best guess
	return cmp.Or(settings.KeyFile, in.Path(instance.KeyFile))
}

// unseal returns the content of a backup that may be encrypted.
func unseal(file io.Reader, keyFile string) (*sealedfile.Reader, error) {
	content, err := sealedfile.NewReader(file, keyFile)
	if err != nil {
		return nil, fmt.Errorf("%w (restore takes another key file with --encryption-key-file)", err)
	}
	return content, nil
}
