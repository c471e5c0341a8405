package holdfastcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func TestCommandForDeferredClaimNamesFile(t *testing.T) {
	for again, want := range map[string]string{
		"holdfast restore node.tar.zst": "holdfast restore node.tar.zst --claim shop/db --overwrite",
		"":                              "holdfast restore FILE --claim shop/db --overwrite",
	} {
		var out strings.Builder
		printRestored(&out, &instance.Instance{Root: instance.DefaultRoot}, again, true, restore.Restored{Deferred: []string{"shop/db"}})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want it to contain %q", out.String(), want)
		}
	}
}

func TestProgressOfFewBytesHasUnit(t *testing.T) {
	var out strings.Builder
	m := newMeter(&out)
	m.Begin("shop/db", 0)
	m.due = time.Time{}
	m.Add(3)
	if got, want := out.String(), "shop/db: 3 B\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
