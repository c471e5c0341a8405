//go:build full

package restic

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestPasswordFileAsSaved opens a repository with a password file that was typed again, as after the loss of a host.
func TestPasswordFileAsSaved(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{
		Binary:     filepath.Join(testenv.RuntimeDir(t), "restic"),
		Repository: filepath.Join(dir, "repository"), PasswordFile: filepath.Join(dir, "password"),
	}
	clientWith := func(password string) *Client {
		if err := os.WriteFile(cfg.PasswordFile, []byte(password), 0o600); err != nil {
			t.Fatal(err)
		}
		client, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return client
	}
	if err := clientWith("a#b").Init(t.Context()); err != nil {
		t.Fatal(err)
	}

	want := map[string]error{"comment": ErrPassword} // for restic, every line is part of the password
	for form, text := range testkit.Pasted("a#b\n") {
		if err := clientWith(text).run(t.Context(), call{args: []string{"cat", "config", "--no-lock"}}); !errors.Is(err, want[form]) {
			t.Errorf("%s: got %v, want %v", form, err, want[form])
		}
	}
}
