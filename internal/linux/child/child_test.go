package child

import (
	"context"
	"errors"
	"os/exec"
	"testing"
	"time"
)

// awaitScore is a shell command that ends once Run has adjusted the shell's score.
const awaitScore = `until read -r score </proc/$$/oom_score_adj && [ "$score" = 1000 ]; do sleep 0.01; done`

func TestChildIsTheFirstVictim(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := CombinedOutput(exec.CommandContext(ctx, "sh", "-c", awaitScore+"; echo out; echo err >&2"))
	if err != nil || string(out) != "out\nerr\n" {
		t.Errorf("got %q, %v", out, err)
	}
}

func TestKillIsExplained(t *testing.T) {
	for script, want := range map[string]bool{"kill -KILL $$": true, "kill -TERM $$": false, "exit 9": false} {
		_, err := Output(exec.CommandContext(t.Context(), "sh", "-c", script))
		if _, ok := errors.AsType[*exec.ExitError](err); !ok || errors.Is(err, ErrKilled) != want {
			t.Errorf("%s: got %v, want an ExitError with ErrKilled = %t", script, err, want)
		}
	}
}

// onWrite calls itself when the child prints.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

func TestCancellationIsNoShortage(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", "echo; exec sleep 600")
	cmd.Stdout = onWrite(cancel)
	if err := Run(cmd); err == nil || errors.Is(err, ErrKilled) {
		t.Errorf("got %v, want an error other than ErrKilled", err)
	}
}

func TestLargest(t *testing.T) {
	other := exec.CommandContext(t.Context(), "sleep", "600")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Wait() })
	if p, err := Largest(); err != nil || p.Memory != 0 {
		t.Fatalf("got %s, %v; want no process that Run has not started", p.Name, err)
	}

	cmd := exec.CommandContext(t.Context(), "sh", "-c", awaitScore+"; echo; read -r _")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout = onWrite(func() {
		if p, err := Largest(); err != nil || p.Name != "sh" || p.Kill() != nil {
			t.Errorf("got %q, %v; want the shell", p.Name, err)
			_ = stdin.Close()
		}
	})
	if err := Run(cmd); !errors.Is(err, ErrKilled) {
		t.Errorf("got %v, want ErrKilled", err)
	}
}
