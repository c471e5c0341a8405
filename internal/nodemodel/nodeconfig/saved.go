package nodeconfig

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// savedVersion is the format version of state/node.json.
const savedVersion = 1

// saved is the configuration of the last start. The next start and commands that act on a stopped
// node read it.
type saved struct {
	Version int `json:"version"`
	// Config has the ports that were in use, even if the settings had port 0.
	Config

	// Started says how the node was started. It is Config.Invocation, which is no setting and so is not
	// in the JSON of a Config.
	Started Invocation `json:"invocation,omitzero"`
}

func savedPath(in *instance.Instance) string { return in.Path("state", "node.json") }

// LoadSaved returns the configuration of the instance's last start, or the zero Config if it never
// started.
func LoadSaved(in *instance.Instance) (Config, error) { return LoadSavedFile(savedPath(in)) }

// SavedAt returns the time of the instance's last start, or the zero time.
func SavedAt(in *instance.Instance) time.Time {
	info, err := os.Stat(savedPath(in))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// LoadSavedFile is LoadSaved for a file that SaveFile has written.
func LoadSavedFile(path string) (Config, error) {
	s, err := statefile.Load[saved](path, savedVersion)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Config{}, nil
	case errors.Is(err, statefile.ErrDamaged):
		return Config{}, fmt.Errorf("%w (remove it; the next start recreates it)", err)
	}
	s.Invocation = s.Started
	return s.Config, err
}

// Save persists cfg for LoadSaved.
func Save(in *instance.Instance, cfg Config) error { return SaveFile(savedPath(in), cfg) }

// SaveFile is Save with another path.
func SaveFile(path string, cfg Config) error {
	file := saved{Version: savedVersion, Config: cfg, Started: cfg.Invocation}
	return statefile.SaveIndented(path, file, 0o600)
}

// Differences lists the settings in which next differs from last, a saved configuration. Port 0
// matches any port, and the root directory is not compared.
func Differences(last, next Config) ([]string, error) {
	if last.RootDir == "" {
		return nil, nil // no start has saved its configuration
	}
	next.RootDir = last.RootDir
	if next.APIPort != nil && *next.APIPort == 0 {
		next.APIPort = last.APIPort
	}
	if next.KubeletPort != nil && *next.KubeletPort == 0 {
		next.KubeletPort = last.KubeletPort
	}

	lastFields, err := fieldsOf(last)
	if err != nil {
		return nil, err
	}
	nextFields, err := fieldsOf(next)
	if err != nil {
		return nil, err
	}

	var out []string
	for _, name := range jsonFields(reflect.TypeFor[Config]()) {
		lastValue := cmp.Or(string(lastFields[name]), "unset")
		nextValue := cmp.Or(string(nextFields[name]), "unset")
		switch {
		case lastValue == nextValue:
		case strings.Contains(lastValue+nextValue, "{"): // a section is long, and may contain credentials
			out = append(out, "different settings in the section "+name)
		default:
			out = append(out, fmt.Sprintf("%s %s, not %s", name, lastValue, nextValue))
		}
	}
	return out, nil
}

// fieldsOf returns the encoded value of each field that is set.
func fieldsOf(cfg Config) (fields map[string]json.RawMessage, err error) {
	data, err := json.Marshal(cfg)
	if err == nil {
		err = json.Unmarshal(data, &fields)
	}
	return fields, err
}
