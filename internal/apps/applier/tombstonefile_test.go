package applier

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestTombstoneFileVersions(t *testing.T) {
	for content, replaced := range map[string]bool{`{"version":1,"tombstones":null}`: true, `{"vers`: true, `{"version":2}`: false} {
		cfg := Config{TombstoneFile: filepath.Join(t.TempDir(), "tombstones.json"), Log: slog.New(slog.DiscardHandler)}
		if err := os.WriteFile(cfg.TombstoneFile, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		key := manifest.Key{Kind: "Service", Name: "web"}
		loadTombstones(cfg).put(tombstone{Key: key})
		if _, stored := loadTombstones(cfg).get(key); stored != replaced {
			t.Errorf("%s: got replaced: %t, want %t", content, stored, replaced)
		}
	}
}
