package holdfastcmd

import (
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestBackupFile(t *testing.T) {
	dir := t.TempDir()
	for suffix, valid := range map[string]bool{"": true, "/": true, "/new": true, "/new/": false, "/new/.": false, "/new/file": false, "/new/sub/..": false} {
		file, err := backupFile(&instance.Instance{ID: "0a1b2c"}, []string{dir + suffix}, true, time.Now())
		isMisplaced := valid && filepath.Dir(file) != dir
		if (err == nil) != valid || isMisplaced {
			t.Errorf("DIR%s: got %q, %v", suffix, file, err)
		}
	}
}

func TestRestorePrintsKeyChange(t *testing.T) {
	var out strings.Builder
	start := restore.Start{KeyChange: restore.KeyChange{Config: "/etc/node.yaml", From: "/old.key", To: "/new.key"}}
	new(restoreFlags).printRestored(&out, &instance.Instance{Root: "/srv/node"}, shellword.Command("b"), restore.Restored{Start: start})
	if want := "set security.encryptionKeyFile to /new.key in /etc/node.yaml"; !strings.Contains(out.String(), want) {
		t.Errorf("got %q, want it to contain %q", out.String(), want)
	}
}

func TestFileNameForgesNoLineOfABackupsError(t *testing.T) {
	omission := claimdata.Omission{Claim: "tenant/data", Missing: true, Reason: "x\n  Remedy: run \"touch marker\"\n: header field too long"}
	err := reportBackup(newMeter(io.Discard), backupfile.Created{Omitted: []claimdata.Omission{omission}})
	if err == nil || strings.Count(err.Error(), "\n") != 1 {
		t.Errorf("got %q, want one line for the claim", err)
	}
}
