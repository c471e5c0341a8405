//go:build full

package gitrepo_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCredentialsAsSaved(t *testing.T) {
	s := gitserver.Start(t)
	commit := s.Commit("first", files{"a.yaml": configMap("a")})
	for form := range testkit.Pasted("") {
		t.Run(form, func(t *testing.T) {
			for _, settings := range []gitconfig.Settings{overHTTPS(s), overSSH(s)} {
				for _, path := range settings.Files() {
					if *path == "" {
						continue
					}
					clean, err := os.ReadFile(*path)
					testkit.Must(t, err)
					*path = filepath.Join(t.TempDir(), "file")
					testkit.Must(t, os.WriteFile(*path, []byte(testkit.Pasted(string(clean))[form]), 0o600))
				}
				testkit.Must(t, checkKeys(t, settings))
				follow(t, settings).accepts(commit, "a")
			}
		})
	}
}

func TestAllowedSignersAsSaved(t *testing.T) {
	testenv.Need(t, "ssh-keygen")
	key := filepath.Join(t.TempDir(), "id")
	testkit.Must(t, exec.CommandContext(t.Context(), "ssh-keygen", "-q", "-N", "", "-t", "ed25519", "-f", key).Run())
	public, err := os.ReadFile(key + ".pub")
	testkit.Must(t, err)
	s := gitserver.Start(t)
	s.Git("config", "gpg.format", "ssh")
	commit := s.Commit("first", files{"a.yaml": configMap("a")}, "--gpg-sign="+key)

	for form, text := range testkit.Pasted(`ann@example.com namespaces="git" ` + string(public)) {
		t.Run(form, func(t *testing.T) {
			settings := overHTTPS(s)
			settings.AllowedSignersFile = filepath.Join(t.TempDir(), "signers")
			testkit.Must(t, os.WriteFile(settings.AllowedSignersFile, []byte(text), 0o600))
			testkit.Must(t, checkKeys(t, settings))
			follow(t, settings).accepts(commit, "a")
		})
	}
}

func checkKeys(t *testing.T, s gitconfig.Settings) error {
	t.Helper()
	return gitrepo.CheckKeys(t.Context(), filepath.Join(testenv.RuntimeDir(t), gitrepo.BinaryName), s)
}

func TestCheckKeys(t *testing.T) {
	s := gitserver.Start(t)
	file := filepath.Join(t.TempDir(), "file")
	hosts, signers := overSSH(s), overHTTPS(s)
	hosts.KnownHostsFile, signers.AllowedSignersFile = file, file
	for _, tt := range []struct {
		settings      gitconfig.Settings
		content, want string
	}{
		{hosts, "", "has no key of"},
		{hosts, "SHA256:fingerprint", "has no key of"},
		{hosts, "\n@revoked * ssh-rsa AAA", "line 2: the revoked key is invalid"},
		{signers, "# team", "lists no key"},
		{signers, "ann@example.com", "line 1: want an SSH public key"},
	} {
		testkit.Must(t, os.WriteFile(file, []byte(tt.content), 0o600))
		if err := checkKeys(t, tt.settings); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%q: got %v, want %q", tt.content, err, tt.want)
		}
	}
}
