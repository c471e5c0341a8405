// Package lastgood starts a node with the last settings that reached a ready node, when its present
// settings are invalid or fail to start. It also warns of invalid settings while the node runs. A node
// that has fallen back prunes, erases and exposes nothing.
//
// The settings of the last start are the last good ones, except while new settings have yet to prove
// themselves: state/last-good.json then stores their predecessors. A start with unchanged settings
// therefore writes nothing here. Only settings are stored, never the files that they name.
//
// Only a [Checker] starts a goroutine.
package lastgood

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// load returns the last good settings of the instance, or the zero Config if it has none.
func load(in *instance.Instance) (nodeconfig.Config, error) {
	good, err := nodeconfig.LoadSavedFile(in.LastGoodSettings())
	if err == nil && good.RootDir != "" {
		return good, nil
	}
	return nodeconfig.LoadSaved(in)
}

// Retain stores the settings of the last start as the last good settings, if different settings are about
// to replace them. It does nothing if last good settings are stored already, because the last start then
// never reached a ready node.
func Retain(in *instance.Instance, last, next nodeconfig.Config) error {
	if _, err := os.Stat(in.LastGoodSettings()); err == nil {
		return nil
	}
	changes, err := nodeconfig.Differences(last, next)
	if err != nil {
		return err
	}
	if len(changes) == 0 {
		return nil
	}
	return nodeconfig.SaveFile(in.LastGoodSettings(), last)
}

// Confirm makes the settings of the current start the last good ones. Call it when the node is ready.
func Confirm(in *instance.Instance) error {
	EndAttempt(in)
	if err := os.Remove(in.LastGoodSettings()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the previous settings: %w", err)
	}
	return nil
}
