package backup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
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

// A KeyChange is an edit of security.encryptionKeyFile in the operator's configuration file, which
// a restore does not write and which overrides the key file that the restore was given.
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
		if file, ok := strings.CutPrefix(flag, "--config="); ok && file != "" {
			if change.Config = file; !filepath.IsAbs(file) {
				change.Config = filepath.Join(cfg.Invocation.Dir, file)
			}
		}
	}
	return change
}

// stageSettings decides the settings of a restored node with the ID id, and saves them in the stage.
//
// A node that is restored from its own backup retains its current settings, which are newer and name
// files of this host. Any other gets the backup's as a configuration file, because the original file
// and flags may not exist here, and reads the default manifest directory.
func (r RestoreConfig) stageSettings(stage *Stage, index Index, id string, isCopy bool) (nodeconfig.Config, Start, error) {
	staged, here := &instance.Instance{Root: stage.Path()}, &instance.Instance{Root: stage.root}
	current, _ := nodeconfig.LoadSaved(here) // damaged settings are replaced like missing ones
	start := Start{Unit: current.Invocation.Unit, ManifestDir: here.ManifestDir()}
	if _, err := instance.Open(here.Root); err == nil && id == index.ID && current.NodeName == index.Node && current.RootDir != "" {
		start.ManifestDir = current.ManifestDir
		// The flags may name the configuration file of an earlier restore.
		return current, start, errors.Join(nodeconfig.Save(staged, current), stage.retain(restoredConfig))
	}
	cfg, err := nodeconfig.LoadSaved(staged)
	if err != nil || cfg.RootDir == "" {
		return nodeconfig.Config{RootDir: here.Root}, start, err
	}
	if isCopy {
		cfg = separate(cfg)
	}
	if isCopy || len(index.Volumes) > 0 { // otherwise the data is wherever it was
		rebasePools(cfg, cfg.RootDir, here.Root)
	}
	cfg.Snapshots.Dir = rebase(cfg.Snapshots.Dir, cfg.RootDir, here.Root)
	if cfg.Security.EncryptionKeyFile != "" {
		cfg.Security.EncryptionKeyFile = r.KeyFile
	}
	cfg.Security.Audit.Path = rebase(cfg.Security.Audit.Path, cfg.RootDir, here.Root)
	cfg.RootDir, cfg.ManifestDir = here.Root, start.ManifestDir
	start.Config = here.Path(restoredConfig)
	cfg.Invocation = nodeconfig.Invocation{Flags: []string{"--config=" + start.Config}, Dir: "/", Unit: start.Unit}
	return cfg, start, errors.Join(nodeconfig.Save(staged, cfg), writeConfigFile(staged.Path(restoredConfig), cfg))
}

// hasOriginal reports whether the restored node is a copy of one that may run on this host.
func hasOriginal(index Index, id, root string) (bool, error) {
	if id == "" {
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

// separate removes from the settings of a copy what it would share with its original: ports, the
// pod subnet, the snapshot directory, the audit log and disks. All its directory classes use the default pool.
func separate(cfg nodeconfig.Config) nodeconfig.Config {
	cfg.APIPort, cfg.KubeletPort = new(0), new(0)
	cfg.PodCIDR, cfg.Snapshots.Dir, cfg.Security.Audit.Path = "", "", ""
	if _, isDisk := cfg.Disks.StorageClassMap[cfg.Disks.Default()]; isDisk {
		cfg.Disks.DefaultClass = nil
	}
	cfg.Disks.StorageClassMap = nil
	for name, class := range cfg.Disks.DirectoryClassMap {
		class.HostDir, class.MountDir, class.AdoptFrom = (&instance.Instance{Root: cfg.RootDir}).VolumesDir(), "", ""
		if class.Quota == dirpool.QuotaRequired {
			class.Quota = dirpool.QuotaAuto
		}
		cfg.Disks.DirectoryClassMap[name] = class
	}
	return cfg
}

// rebasePools moves the pools in the directory from to the directory to.
func rebasePools(cfg nodeconfig.Config, from, to string) {
	for name, class := range cfg.Disks.DirectoryClassMap {
		class.HostDir, class.MountDir = rebase(class.HostDir, from, to), rebase(class.MountDir, from, to)
		cfg.Disks.DirectoryClassMap[name] = class
	}
}

// rebase moves path from the directory from to the directory to. A path outside from is unchanged.
func rebase(path, from, to string) string {
	if below, err := filepath.Rel(from, path); err == nil && filepath.IsLocal(below) {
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
