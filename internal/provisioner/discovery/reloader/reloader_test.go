package reloader

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, data := t.TempDir(), map[string]string{}
		var changes, warnings atomic.Int32
		r, err := New(Config{
			Dir: dir, Period: time.Second, Valid: telemetry.New(nil).ConfigValid, Log: slog.New(slog.DiscardHandler),
			Changed: func() { changes.Add(1) }, Warn: func(_, _ string) { warnings.Add(1) },
		})
		if err != nil {
			t.Fatal(err)
		}
		testkit.Run(t, r.Run)
		write := func(key, text string, wantChanges, wantWarnings int32) {
			t.Helper()
			synctest.Wait()
			if err := os.WriteFile(filepath.Join(dir, key), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			want, _, _ := settings.Parse(data)
			switch c, w := changes.Swap(0), warnings.Swap(0); {
			case c != wantChanges:
				t.Errorf("%s: %s: changes: got %v, want %v", key, text, c, wantChanges)
			case w != wantWarnings:
				t.Errorf("%s: %s: warnings: got %v, want %v", key, text, w, wantWarnings)
			case !reflect.DeepEqual(r.Settings(), want):
				t.Errorf("%s: %s: got the settings %+v, want %+v", key, text, r.Settings(), want)
			}
			if got := r.Problems(); len(got) != int(wantWarnings) {
				t.Errorf("%s: %s: got the problems %q, want %d", key, text, got, wantWarnings)
			}
		}
		for _, edit := range [][3]string{
			{"storageClassMap", "{a: {hostDir: /a, mountDir: /a}, b: {hostDir: /b, mountDir: /b}}", "b: {hostDir: /c, mountDir: /b}"},
			{"nodeLabelsForPV", "[a]", "[b]"},
			{"labelsForPV", "a: b", "c: d"},
			{"useAlphaAPI", "true", "false"},
			{"useJobForCleaning", "true", "false"},
			{"jobTolerations", "[{key: a}]", "[{key: b}]"},
			{"minResyncPeriod", "1m", "2m"},
			{"useNodeNameOnly", "true", "false"},
			{"setPVOwnerRef", "true", "false"},
			{"provisionerNotReadyNodeTaintKey", "a", "b"},
			{"removeNodeNotReadyTaint", "true", "false"},
			{"maxConcurrentCleanings", "1", "2"},
			{"cleanBytesPerSecond", "1Mi", "2000"},
		} {
			for _, text := range edit[1:] {
				data[edit[0]] = text
				write(edit[0], text, 1, 0)
				write(edit[0], "{broken", 0, 1)
				write(edit[0], text+" # fixed", 0, 0)
			}
		}
	})
}
