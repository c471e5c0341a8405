//go:build full

package gitrepo_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCredentialsAsSaved(t *testing.T) {
	s := gitserver.Start(t)
	commit := s.Commit("first", files{"a.yaml": configMap("a")})
	for form := range testkit.Pasted("") {
		t.Run(form, func(t *testing.T) {
			for _, settings := range []gitrepo.Settings{overHTTPS(s), overSSH(s)} {
				for _, path := range settings.Files() {
					if *path == "" {
						continue
					}
					clean, err := os.ReadFile(*path)
					must(t, err)
					*path = filepath.Join(t.TempDir(), "file")
					must(t, os.WriteFile(*path, []byte(testkit.Pasted(string(clean))[form]), 0o600))
				}
				follow(t, settings).accepts(commit, "a")
			}
		})
	}
}
