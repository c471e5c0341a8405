package keyring

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const (
	settingsFile    = "encryption.json"
	settingsVersion = 1
)

// Settings say how a node encrypts. The zero value is a node that has nothing encrypted.
type Settings struct {
	// KeyFile is the absolute path of the key file.
	KeyFile string `json:"keyFile"`
	// Decrypt is set while encryption is being turned off: the keys only decrypt.
	Decrypt bool `json:"decrypt,omitempty"`
}

// Encrypts reports whether new data is encrypted.
func (s Settings) Encrypts() bool { return s.KeyFile != "" && !s.Decrypt }

type savedSettings struct {
	Version int `json:"version"`
	Settings
}

// ReadSettings returns the settings in a state directory, or the zero value if there are none.
func ReadSettings(stateDir string) (Settings, error) {
	saved, err := statefile.Load[savedSettings](filepath.Join(stateDir, settingsFile), settingsVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return Settings{}, nil
	}
	return saved.Settings, err
}

// WriteSettings stores the settings of a state directory. The zero value removes them.
func WriteSettings(stateDir string, s Settings) error {
	path := filepath.Join(stateDir, settingsFile)
	if s == (Settings{}) {
		return filetree.Remove(path)
	}
	return statefile.Save(path, savedSettings{settingsVersion, s})
}
