package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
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
}

// stageSettings decides the settings of a restored node with the ID id, and saves them in the stage.
//
// A node that is restored from its own backup retains its current settings, which are newer and name
// files of this host. Any other gets the backup's as a configuration file, because the original file
// and flags may not exist here.
func stageSettings(stage *Stage, index Index, id string) (Start, error) {
	staged, here := &instance.Instance{Root: stage.Path()}, &instance.Instance{Root: stage.root}
	current, _ := nodeconfig.LoadSaved(here) // damaged settings are replaced like missing ones
	start := Start{Unit: current.Invocation.Unit, ManifestDir: here.ManifestDir()}
	if _, err := instance.Open(here.Root); err == nil && id == index.ID && current.NodeName == index.Node && current.RootDir != "" {
		start.ManifestDir = current.ManifestDir
		return start, errors.Join(nodeconfig.Save(staged, current), retainConfigFile(staged, here))
	}
	cfg, err := nodeconfig.LoadSaved(staged)
	if err != nil || cfg.RootDir == "" {
		return start, err
	}
	isCopy, err := hasOriginal(index, id, here.Root)
	if err != nil {
		return start, err
	}
	cfg = relocate(cfg, here.Root, isCopy)
	start.Config = here.Path(restoredConfig)
	cfg.Invocation = nodeconfig.Invocation{Flags: []string{"--config=" + start.Config}, Dir: "/", Unit: start.Unit}
	return start, errors.Join(nodeconfig.Save(staged, cfg), writeConfigFile(staged.Path(restoredConfig), cfg))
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

// relocate adapts the settings of a backup to another root directory. Manifests are always restored
// to the default manifest directory. A copy gives up what it would share with its original.
func relocate(cfg nodeconfig.Config, root string, isCopy bool) nodeconfig.Config {
	if cfg.Snapshots.Dir != "" {
		cfg.Snapshots.Dir = rebase(cfg.Snapshots.Dir, cfg.RootDir, root)
	}
	if isCopy {
		cfg.APIPort, cfg.KubeletPort = new(0), new(0)
		cfg.PodCIDR, cfg.Snapshots.Dir = "", ""
	}
	cfg.RootDir, cfg.ManifestDir = root, (&instance.Instance{Root: root}).ManifestDir()
	return cfg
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

// retainConfigFile stages the configuration file of an earlier restore, which the current flags may name.
func retainConfigFile(staged, here *instance.Instance) error {
	data, err := os.ReadFile(here.Path(restoredConfig))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return os.WriteFile(staged.Path(restoredConfig), data, 0o600)
}
