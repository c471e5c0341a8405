package ondemand

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// deleteAt puts a volume into the trash, as another process whose clock shows that time.
func deleteAt(t *testing.T, p dirpool.Pool, name string, clock time.Time, period time.Duration) {
	t.Helper()
	r, err := p.Create(name, "default/"+name, mebibyte, dirpool.QuotaNever)
	testkit.Must(t, err)
	r.Deleted = clock
	r.Expires = clock.Add(period)
	testkit.Must(t, p.Update(name, r))
	deleted := filepath.Dir(p.DeletedPath(name))
	testkit.Must(t, os.MkdirAll(filepath.Dir(deleted), 0o700))
	testkit.Must(t, os.Rename(filepath.Dir(p.Path(name)), deleted))
}

func TestTrashIgnoresStepsOfTheClock(t *testing.T) {
	class := smallPool(t)
	synctest.Test(t, func(t *testing.T) {
		deleteAt(t, class.Pool(), "pvc-past", time.Now().AddDate(-20, 0, 0), 10*time.Minute)
		deleteAt(t, class.Pool(), "pvc-future", time.Now().AddDate(20, 0, 0), 10*time.Minute)
		n := startSingleNode(t, class)
		time.Sleep(9 * time.Minute)
		if settle(); len(n.purging()) != 2 {
			t.Errorf("before the end of the period: %+v", n.Entries())
		}
		time.Sleep(2 * time.Minute)
		if settle(); len(n.purging()) != 0 {
			t.Errorf("after the period: %+v", n.Entries())
		}
	})
}

func TestTrashClockAcrossRestarts(t *testing.T) {
	class := dirpool.Class{HostDir: t.TempDir()}
	const name = "pvc-a"
	synctest.Test(t, func(t *testing.T) {
		var clock trashClock
		restart := func() { clock = trashClock{log: slog.New(slog.DiscardHandler)} }
		checkAge := func(when string, wantSaved, want time.Duration) {
			t.Helper()
			contents, err := class.Pool().Read()
			testkit.Must(t, err)
			dir := contents.Deleted[name]
			saved := dir.Age
			clock.advance([]*pool{{Class: class, Contents: contents}})
			if saved != wantSaved || dir.Age != want {
				t.Errorf("%s: got the age %v, with %v on disk; want %v and %v", when, dir.Age, saved, want, wantSaved)
			}
		}
		deleteAt(t, class.Pool(), name, time.Now(), DefaultTrashPeriod)
		restart()
		checkAge("at first", 0, 0)
		time.Sleep(2 * time.Hour)
		checkAge("before a save is due", 0, 2*time.Hour)
		time.Sleep(time.Hour)
		checkAge("when a save is due", 0, 3*time.Hour)
		time.Sleep(time.Hour)
		checkAge("after the save", 3*time.Hour, 4*time.Hour)

		restart()
		time.Sleep(1000 * time.Hour)
		checkAge("after a power cut", 3*time.Hour, 3*time.Hour)

		time.Sleep(time.Hour)
		clock.stop()
		restart()
		checkAge("after a clean stop", 4*time.Hour, 4*time.Hour)

		record, err := os.ReadFile(filepath.Join(filepath.Dir(class.Pool().DeletedPath(name)), "age.json"))
		testkit.Must(t, err)
		testkit.Must(t, class.Pool().Undelete(name, name, dirpool.Record{Version: 1, Bytes: mebibyte}))
		testkit.Must(t, os.WriteFile(filepath.Join(class.HostDir, name, "age.json"), record, 0o600)) // as 0.3.0 leaves it
		testkit.Must(t, class.Pool().Delete(name, name, DefaultTrashPeriod))
		checkAge("after a second deletion", 0, 0)
	})
}
