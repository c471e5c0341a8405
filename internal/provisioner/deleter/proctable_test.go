package deleter

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func task(id string) lifecycle.Task { return lifecycle.Task{Record: lifecycle.Record{ID: id}} }

// start returns a table of two slots whose cleanings take a minute even if cancelled, and a
// function that returns those started since its last call.
func start(t *testing.T, result lifecycle.Cleaning) (*Table, func() []string) {
	started := make(chan string, 100)
	table := NewTable(TableConfig{
		Limit: func() int { return 2 }, Changed: func(string) {},
		Clean: func(_ context.Context, task lifecycle.Task, _ Progress) lifecycle.Cleaning {
			started <- task.Record.ID
			time.Sleep(time.Minute)
			return result
		},
	})
	testkit.Run(t, table.Run)
	return table, func() (ids []string) {
		for synctest.Wait(); len(started) > 0; {
			ids = append(ids, <-started)
		}
		slices.Sort(ids)
		return ids
	}
}

func wantStarted(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("started %v, want %v", got, want)
	}
}

func TestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, started := start(t, lifecycle.Cleaning{Proof: &lifecycle.Proof{}})
		for _, id := range []string{"a", "a", "b", "c", "d", "e", "f", "b"} {
			table.Ensure(task(id))
		}
		wantStarted(t, started(), "a", "b")
		if err := table.Drop(t.Context(), "c"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		wantStarted(t, started(), "d", "e")
		if table.Ensure(task("a")).Proof == nil {
			t.Error("the result was not kept")
		}
	})
}

func TestBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, started := start(t, lifecycle.Cleaning{Err: errors.New("exit status 3")})
		a := task("a")
		for _, seconds := range []int{1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300} {
			time.Sleep(time.Millisecond)
			table.Ensure(a)
			wantStarted(t, started(), "a")
			time.Sleep(time.Minute + time.Duration(seconds)*time.Second - time.Millisecond)
			table.Ensure(a)
			wantStarted(t, started())
		}
		a.Record.Class.BlockCleanerCommand = []string{"fixed"}
		table.Ensure(a)
		wantStarted(t, started(), "a")
	})
}

func TestDroppedSuccessDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, started := start(t, lifecycle.Cleaning{Proof: &lifecycle.Proof{}})
		table.Ensure(task("a"))
		wantStarted(t, started(), "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if table.Drop(ctx, "a") == nil {
			t.Error("Drop succeeded while the cleaner ran")
		}
		table.Ensure(task("a"))
		time.Sleep(time.Hour)
		wantStarted(t, started())
		table.Ensure(task("a"))
		wantStarted(t, started(), "a")
	})
}

// Another process may have written to the wiped part since the failure.
func TestRetryStartsFromTheBeginning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checkpoint := cleaner.Checkpoint{Plan: "zero", Offset: 1 << 20}
		resumed := make(chan cleaner.Checkpoint, 1)
		table := NewTable(TableConfig{
			Limit: func() int { return 1 }, Changed: func(string) {},
			Clean: func(_ context.Context, task lifecycle.Task, progress Progress) lifecycle.Cleaning {
				resumed <- task.Record.Checkpoint
				progress("zeroing", nil)
				progress("", &checkpoint)
				time.Sleep(time.Minute)
				return lifecycle.Cleaning{Err: errors.New("the device is in use")}
			},
		})
		testkit.Run(t, table.Run)
		a := task("a")
		a.Record.Checkpoint = checkpoint

		for _, want := range []cleaner.Checkpoint{checkpoint, {}} {
			table.Ensure(a)
			if got := <-resumed; got != want {
				t.Errorf("the attempt resumes at %+v, want %+v", got, want)
			}
			synctest.Wait()
			if got := table.Ensure(a); got.Progress != "zeroing" || got.Checkpoint == nil {
				t.Errorf("during the attempt: got %+v, want its progress and its checkpoint", got)
			}
			time.Sleep(time.Hour)
		}
	})
}
