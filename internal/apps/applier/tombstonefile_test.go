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

func TestBatchOfTombstonesIsWrittenTwice(t *testing.T) {
	cfg := Config{TombstoneFile: filepath.Join(t.TempDir(), "tombstones.json"), Log: slog.New(slog.DiscardHandler)}
	stones := loadTombstones(cfg)
	stones.batch(func() {
		for _, name := range []string{"a", "b", "c"} {
			stones.put(tombstone{Key: manifest.Key{Kind: "Service", Name: name}})
			if got := len(loadTombstones(cfg).all); got != 1 {
				t.Errorf("after %s, the file has %d tombstones, want only the first", name, got)
			}
		}
	})
	if got := len(loadTombstones(cfg).all); got != 3 {
		t.Errorf("after the batch, the file has %d tombstones, want 3", got)
	}
}
