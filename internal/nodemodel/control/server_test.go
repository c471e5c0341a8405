package control_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start runs a server until the test ends and returns a client for it.
func start(t *testing.T, cfg control.ServerConfig) *control.Client {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- control.NewServer(cfg).Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	for {
		if info, err := os.Stat(cfg.Socket); err == nil && info.Mode().Perm() == 0o600 {
			return control.NewClient(cfg.Socket)
		}
	}
}

func TestReport(t *testing.T) {
	client := start(t, control.ServerConfig{
		Socket: filepath.Join(t.TempDir(), "run", "control.sock"),
		Report: func(context.Context) control.Report { return control.Report{Node: "edge-1", Ready: true} },
	})
	got, err := client.Report(t.Context())
	if err != nil || got.Node != "edge-1" || !got.Ready {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestPruneDownloads(t *testing.T) {
	client := start(t, control.ServerConfig{
		Socket: filepath.Join(t.TempDir(), "run", "control.sock"),
		PruneDownloads: func(_ context.Context, dryRun bool) (int64, error) {
			if dryRun {
				return 7, nil
			}
			return 0, errors.New("disk error")
		},
	})
	if got, err := client.PruneDownloads(t.Context(), true); err != nil || got != 7 {
		t.Errorf("a dry run: got %d, %v, want 7 bytes", got, err)
	}
	if _, err := client.PruneDownloads(t.Context(), false); err == nil || !strings.Contains(err.Error(), "disk error") {
		t.Errorf("got %v, want the node's error", err)
	}
}

func TestStoreIsCompleteOrFails(t *testing.T) {
	for name, test := range map[string]struct {
		sent string
		err  error
	}{
		"whole":       {"store", nil},
		"not there":   {"", errors.New("no store yet")},
		"half of one": {"sto", errors.New("disk error")},
	} {
		t.Run(name, func(t *testing.T) {
			client := start(t, control.ServerConfig{
				Socket: filepath.Join(t.TempDir(), "control.sock"),
				Store: func(w io.Writer) error {
					_, err := io.WriteString(w, test.sent)
					return errors.Join(err, test.err)
				},
			})
			var got strings.Builder
			err := client.Store(t.Context(), &got)
			isOtherContent := err == nil && got.String() != test.sent
			if (err == nil) != (test.err == nil) || isOtherContent {
				t.Errorf("got %q, %v", got.String(), err)
			}
		})
	}
}

func TestDownWithADeadline(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	socket := filepath.Join(t.TempDir(), "control.sock")
	client := start(t, control.ServerConfig{
		Socket: socket,
		Down: func(request context.Context, _ func(string)) error {
			if _, ok := request.Deadline(); !ok {
				t.Error("the node does not get the deadline")
			}
			if err := control.NewClient(socket).Down(ctx, func(string) {}); !errors.Is(err, control.ErrStopping) {
				t.Errorf("a second request: got %v, want %v", err, control.ErrStopping)
			}
			return nil
		},
	})
	if err := client.Down(ctx, func(string) {}); err != nil {
		t.Error(err)
	}
}

func TestDownReportsEachStep(t *testing.T) {
	for name, want := range map[string]error{"done": nil, "failed": errors.New("pod default/web does not stop")} {
		t.Run(name, func(t *testing.T) {
			client := start(t, control.ServerConfig{
				Socket: filepath.Join(t.TempDir(), "control.sock"),
				Down: func(_ context.Context, step func(string)) error {
					step("stop pods")
					step("stop containerd")
					return want
				},
			})
			var steps []string
			err := client.Down(t.Context(), func(s string) { steps = append(steps, s) })
			if fmt.Sprint(err) != fmt.Sprint(want) {
				t.Errorf("got %v, want %v", err, want)
			}
			if want := []string{"stop pods", "stop containerd"}; !slices.Equal(steps, want) {
				t.Errorf("steps %q, want %q", steps, want)
			}
		})
	}
}

func TestNoListener(t *testing.T) {
	_, err := control.NewClient(filepath.Join(t.TempDir(), "none.sock")).Report(t.Context())
	if !errors.Is(err, control.ErrNotRunning) {
		t.Errorf("got %v, want ErrNotRunning", err)
	}
}
