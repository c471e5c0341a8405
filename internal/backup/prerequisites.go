package backup

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// A Prerequisite is something that a restored node needs, and that no backup contains.
type Prerequisite struct {
	What  string // such as the key of a setting
	Where string // usually the path of a file
}

// prerequisites returns what the operator must store away from the host, besides the repository itself.
func prerequisites(cfg nodeconfig.Config) []Prerequisite {
	all := []Prerequisite{{"the address", cfg.Backups.Repository}}
	switch scheme, _, _ := strings.Cut(cfg.Backups.Repository, ":"); scheme {
	case "sftp":
		all = append(all, Prerequisite{"the SSH key and known hosts", "~root/.ssh"})
	case "rclone":
		all = append(all, Prerequisite{"the configuration of rclone", "~root/.config/rclone"})
	}
	return append(all, filesOf(cfg)...)
}

// filesOf returns the files that a configuration names and a backup omits. It goes by the suffix of the keys,
// so that a new setting cannot be forgotten.
func filesOf(cfg nodeconfig.Config) (files []Prerequisite) {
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
			contains := func(dir string) bool { return isWithin(value, filepath.Join(cfg.RootDir, dir)) }
			if fileSetting.MatchString(key) && filepath.IsAbs(value) && !slices.ContainsFunc(instance.BackedUpDirs(), contains) {
				files = append(files, Prerequisite{key, value})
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

// isWithin reports whether path is dir or is below it.
func isWithin(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }
