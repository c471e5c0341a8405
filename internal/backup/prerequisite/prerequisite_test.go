package prerequisite

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestPrerequisites(t *testing.T) {
	cfg := nodeconfig.Config{RootDir: "/node", Backups: nodeconfig.Backups{Repository: "sftp:far:/edge", PasswordFile: "/etc/password"}}
	cfg.ManifestRepository.SSHKeyFile = "/etc/deploy"
	cfg.ManifestRepository.CAFile = "/node/pki/git.crt"
	cfg.Security.SOPSAgeKeyFile = "/etc/age"
	cfg.Security.EncryptionKeyFile = "/etc/key"
	want := []Item{
		{"the address", "sftp:far:/edge"},
		{"the SSH key and known hosts", "~root/.ssh"},
		{"backups.passwordFile", "/etc/password"},
		{"manifestRepository.sshKeyFile", "/etc/deploy"},
		{"security.sopsAgeKeyFile", "/etc/age"},
	}
	if diff := cmp.Diff(All(cfg), want); diff != "" {
		t.Error(diff)
	}
}
