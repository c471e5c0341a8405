// Package prerequisite lists what a restored node needs, and no backup contains. It does no I/O.
package prerequisite

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// An Item is something that a restored node needs, and that no backup contains.
type Item struct {
	What  string // such as the key of a setting
	Where string // usually the path of a file
}

// All returns what the operator must store away from the host, besides the repository itself.
func All(cfg nodeconfig.Config) []Item {
	all := []Item{{"the address", cfg.Backups.Repository}}
	switch scheme, _, _ := strings.Cut(cfg.Backups.Repository, ":"); scheme {
	case "sftp":
		all = append(all, Item{"the SSH key and known hosts", "~root/.ssh"})
	case "rclone":
		all = append(all, Item{"the configuration of rclone", "~root/.config/rclone"})
	}
	return append(all, Files(cfg)...)
}

// Files returns the files that a configuration names and a backup omits. It goes by the suffix of the keys,
// so that a new setting cannot be forgotten.
func Files(cfg nodeconfig.Config) (files []Item) {
	cfg.Security.EncryptionKeyFile = "" // A restore cannot succeed without that key.
	var visit func(key string, value any)
	visit = func(key string, value any) {
		switch value := value.(type) {
		case map[string]any:
			for _, name := range slices.Sorted(maps.Keys(value)) {
				visit(strings.TrimPrefix(key+"."+name, "."), value[name])
			}
		case []any:
			for i, item := range value {
				visit(fmt.Sprintf("%s[%d]", key, i), item)
			}
		case string:
			contains := func(dir string) bool { return fspath.Within(value, filepath.Join(cfg.RootDir, dir)) }
			if fileSetting.MatchString(key) && filepath.IsAbs(value) && !slices.ContainsFunc(instance.BackedUpDirs(), contains) {
				files = append(files, Item{key, value})
			}
		}
	}

	var settings any
	if data, err := json.Marshal(cfg); err == nil && json.Unmarshal(data, &settings) == nil { // cfg was read from JSON.
		visit("", settings)
	}
	return files
}

var fileSetting = regexp.MustCompile(`(File|Config)$`)
