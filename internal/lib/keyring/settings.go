package keyring

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

const (
	settingsFile    = "encryption.json"
	settingsVersion = 1
)

// ErrNewer is returned for settings that a newer release wrote.
var ErrNewer = errors.New("run the release that wrote it")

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
	path := filepath.Join(stateDir, settingsFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Settings{}, nil
	}
	if err != nil {
		return Settings{}, err
	}
	var saved savedSettings
	if err := json.Unmarshal(data, &saved); err != nil {
		return Settings{}, fmt.Errorf("%s is damaged: %w", path, err)
	}
	if saved.Version > settingsVersion {
		return Settings{}, fmt.Errorf("%s has version %d, and this release reads %d: %w", path, saved.Version, settingsVersion, ErrNewer)
	}
	return saved.Settings, nil
}

// WriteSettings stores the settings of a state directory. The zero value removes them.
func WriteSettings(stateDir string, s Settings) error {
	path := filepath.Join(stateDir, settingsFile)
	if s == (Settings{}) {
		return filetree.Remove(path)
	}
	data, err := json.Marshal(savedSettings{settingsVersion, s})
	if err != nil {
		return err
	}
	return atomicfile.Write(path, append(data, '\n'), 0o600)
}
