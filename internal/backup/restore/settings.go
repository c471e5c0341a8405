package restore

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// restoredConfig is the configuration file with a backup's settings, relative to the root directory.
const restoredConfig = "state/restored-node.yaml"

// Start says how to start a restored node with its configuration.
type Start struct {
	// Config is the configuration file with the backup's settings. It is "" if the node retains the
	// flags of its last start.
	Config string
	// Unit is the service that ran the node in this root directory, if any.
	Unit systemdunit.Unit
	// ManifestDir is the directory that the node will read.
	ManifestDir string
	// KeyChange is the edit that must precede the start, or zero.
	KeyChange KeyChange
}

// A KeyChange is an edit of security.encryptionKeyFile that the operator must make. A restore does not
// write the operator's configuration file, and that file overrides the key file that the restore was
// given.
type KeyChange struct {
	Config   string // "" if the file is unknown
	From, To string
}

// keyChange returns the edit with which a node that has the settings cfg uses keyFile.
func keyChange(cfg nodeconfig.Config, keyFile string) KeyChange {
	change := KeyChange{From: cfg.Security.EncryptionKeyFile, To: keyFile}
	if change.From == "" || change.From == keyFile {
		return KeyChange{}
	}
	for _, flag := range cfg.Invocation.Flags {
		file, ok := strings.CutPrefix(flag, "--config=")
		if !ok || file == "" {
			continue
		}
		if !filepath.IsAbs(file) {
			file = filepath.Join(cfg.Invocation.Dir, file)
		}
		change.Config = file
	}
	return change
}

// stageSettings decides the settings of the restored node, and saves them in the stage.
//
// A node that is restored from its own backup retains its current settings, which are newer and name files
// of this host. Any other node gets the backup's settings as a configuration file, because the original
// file and flags may not exist here.
func (r *restoration) stageSettings() error {
	staged := &instance.Instance{Root: r.stage.Path()}
	current, _ := nodeconfig.LoadSaved(r.in) // damaged settings are replaced like missing ones
	r.done.Start = Start{Unit: current.Invocation.Unit, ManifestDir: r.in.ManifestDir()}

	_, errIdentity := instance.Open(r.in.Root)
	isInstalled := errIdentity == nil && current.RootDir != ""
	r.isSameNode = isInstalled && r.in.ID == r.backup.ID && current.NodeName == r.backup.Node
	var err error
	if r.isSameNode {
		err = r.retainSettings(staged, current)
	} else {
		err = r.adoptSettings(staged)
	}
	if r.backup.Key != "" {
		r.done.Start.KeyChange = keyChange(r.config, r.KeyFile)
	}
	return err
}

// retainSettings stages the node's current settings in place of the settings of the backup.
func (r *restoration) retainSettings(staged *instance.Instance, current nodeconfig.Config) error {
	r.config = current
	r.done.Start.ManifestDir = cmp.Or(current.ManifestDir, r.in.ManifestDir())
	if err := nodeconfig.Save(staged, current); err != nil {
		return err
	}
	// The flags may name the configuration file of an earlier restore.
	return r.stage.CopyPresent(restoredConfig)
}

// adoptSettings adapts the settings of the backup to the root directory into which they are restored.
func (r *restoration) adoptSettings(staged *instance.Instance) error {
	root := r.in.Root
	cfg, err := nodeconfig.LoadSaved(staged)
	if err != nil || cfg.RootDir == "" {
		r.config = nodeconfig.Config{RootDir: root}
		return err
	}

	switch {
	case r.done.IsCopy:
		cfg = isolateCopy(cfg, r.in)
	case len(r.backup.Volumes) > 0: // Without volumes in the backup, the data stays where it was.
		rebasePools(cfg, cfg.RootDir, root)
	}
	cfg.Snapshots.Dir = rebase(cfg.Snapshots.Dir, cfg.RootDir, root)
	cfg.Security.Audit.Path = rebase(cfg.Security.Audit.Path, cfg.RootDir, root)
	if cfg.Security.EncryptionKeyFile != "" {
		cfg.Security.EncryptionKeyFile = r.KeyFile
	}
	if r.remote != nil && cfg.Backups.IsSet() {
		cfg.Backups, r.done.Substitutions = withCredentialsOf(r.remote.settings, cfg.Backups)
	}

	// The manifests return to where they were, because pods may mount the files next to them.
	start := &r.done.Start
	if !r.done.IsCopy && cfg.ManifestDir != "" {
		start.ManifestDir = rebase(cfg.ManifestDir, cfg.RootDir, root)
	}
	cfg.RootDir, cfg.ManifestDir = root, start.ManifestDir
	start.Config = r.in.Path(restoredConfig)
	cfg.Invocation = nodeconfig.Invocation{Flags: []string{"--config=" + start.Config}, Dir: "/", Unit: start.Unit}

	r.config = cfg
	if err := nodeconfig.Save(staged, cfg); err != nil {
		return err
	}
	return writeConfigFile(staged.Path(restoredConfig), cfg)
}

// A Substitution is a setting that named a file which this host lacks, and now names a file that the restore
// was given.
type Substitution struct {
	Setting  string
	From, To string
}

// withCredentialsOf returns the restored settings of scheduled backups. Where they name a file that this
// host lacks, it substitutes the file that the restore was given, so that the backups continue.
func withCredentialsOf(given, restored nodeconfig.Backups) (_ nodeconfig.Backups, changes []Substitution) {
	substitute := func(setting, from, to string) string {
		if from == "" || to == "" || exists(from) {
			return from
		}
		changes = append(changes, Substitution{Setting: setting, From: from, To: to})
		return to
	}
	restored.PasswordFile = substitute("backups.passwordFile", restored.PasswordFile, given.PasswordFile)
	restored.EnvironmentFile = substitute("backups.environmentFile", restored.EnvironmentFile, given.EnvironmentFile)
	return restored, changes
}

// hasOriginal reports whether the restored node is a copy of a node that may run on this host.
func hasOriginal(index archive.Index, id, root string) (bool, error) {
	if id == "" { // The operator has requested a new identity.
		return true, nil
	}
	others, err := instance.DefaultRegistry.Others(root)
	for _, other := range others {
		if other.ID == index.ID {
			return true, nil
		}
	}
	return false, err
}

// isolateCopy returns the settings for a copy of a node. The copy must share nothing with its original,
// such as a port, and must write nothing outside its own root directory.
func isolateCopy(cfg nodeconfig.Config, in *instance.Instance) nodeconfig.Config {
	cfg.APIPort = new(0)
	cfg.KubeletPort = new(0)
	cfg.PodCIDR = ""
	cfg.StandardPaths = new(false)
	cfg.Snapshots.Dir = ""
	cfg.Backups = nodeconfig.Backups{WarnIfNone: new(false)}
	cfg.Notifications = cfg.Notifications.WithoutHeartbeat() // The copy's heartbeat would hide a failure of the original.
	cfg.Security.Audit.Path = ""
	cfg.Disks = cfg.Disks.Confined(in.VolumesDir())
	return cfg
}

// rebasePools moves the pools in the directory from to the directory to.
func rebasePools(cfg nodeconfig.Config, from, to string) {
	for name, class := range cfg.Disks.DirectoryClassMap {
		class.HostDir = rebase(class.HostDir, from, to)
		class.MountDir = rebase(class.MountDir, from, to)
		cfg.Disks.DirectoryClassMap[name] = class
	}
}

// rebase moves path from the directory from to the directory to. A path outside from is unchanged.
func rebase(path, from, to string) string {
	if below, ok := fspath.Rel(path, from); ok {
		return filepath.Join(to, below)
	}
	return path
}

func writeConfigFile(path string, cfg nodeconfig.Config) error {
	settings, err := yaml.Marshal(cfg)
	if err != nil {
		return fmt.Errorf("encode the settings: %w", err)
	}
	head := fmt.Appendf(nil, "# The settings of the backup that this node was restored from.\napiVersion: %s\nkind: %s\n", nodeconfig.APIVersion, nodeconfig.Kind)
	return os.WriteFile(path, append(head, settings...), 0o600)
}
