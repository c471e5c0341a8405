//go:build full

package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A backupModel knows what each backup of one claim must restore.
type backupModel struct {
	*node
	random  *rand.Rand
	repo    repository
	data    string
	backups []modelBackup
}

type modelBackup struct {
	at, fingerprint string
	// mayFail indicates that the repository may have lost some of its data. It must not restore other data.
	mayFail bool
}

// TestBackupModel mixes file operations, backups, kills, restic's own commands, damage and repair in a
// seeded order, and compares a restore after each step.
func TestBackupModel(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	m := &backupModel{random: rand.New(rand.NewPCG(testkit.Seed(t), 0)), repo: newRepository(t)}
	m.node = newIsolatedHost(t).startNode(t, m.repo.settings("retention: {last: 1000}"))
	m.write("app.yaml", claimAndPod("app", "200Mi", ""))
	m.running(appPod)
	m.data = m.disk("default/app", lifecycle.StateBound).Path
	m.mutate()
	m.backUp()

	steps := map[string]func(){"backup": m.backUp, "kill": m.killBackup, "copy": m.copy, "tag": m.tag, "damage": m.damageAndRepair}
	order := strings.Fields("backup backup backup backup kill kill copy tag damage damage")
	m.random.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	for _, step := range order {
		t.Log(step)
		m.mutate()
		steps[step]()
		m.verify(m.backups[len(m.backups)-1])
	}
	for _, b := range m.backups {
		m.verify(b)
	}
}

// mutate changes the claim in the ways that hide best from restic. Many of its attempts fail.
func (m *backupModel) mutate() {
	names := []string{"M\xfcller", "M\xf6ller", "M\ufffdller", "a\n*[\\"}
	dir := func() string { return filepath.Join(m.data, names[m.random.IntN(len(names))]) }
	file := func() string { return filepath.Join(dir(), names[m.random.IntN(len(names))]) }
	for range 16 {
		switch name := file(); m.random.IntN(10) {
		case 0, 1, 2, 3: // all files have one size and one time
			content := make([]byte, 100<<10)
			for i := range content {
				content[i] = byte(m.random.Uint32())
			}
			_ = os.Mkdir(filepath.Dir(name), 0o755)
			_ = os.WriteFile(name, content, 0o644)
			_ = os.Chtimes(name, time.Time{}, time.Unix(1e9, 0))
		case 4:
			_ = os.Link(name, file())
		case 5:
			_ = os.Rename(name, file())
		case 6:
			_ = os.Remove(name)
		case 7:
			_ = os.Chown(name, m.random.IntN(100), 0)
		case 8:
			_ = unix.Rename(dir(), dir())
		case 9:
			_ = unix.Renameat2(unix.AT_FDCWD, dir(), unix.AT_FDCWD, dir(), unix.RENAME_EXCHANGE)
		}
	}
}

func (m *backupModel) backUp() {
	m.holdfast("backup", "--now")
	m.record()
}

func (m *backupModel) record() {
	var list []catalog.Entry
	if err := json.Unmarshal([]byte(m.holdfast("restore", "--list", "-o", "json")), &list); err != nil {
		m.t.Fatal(err)
	}
	m.backups = append(m.backups, modelBackup{at: catalog.FormatTime(list[len(list)-1].Time), fingerprint: m.fingerprint(m.data)})
}

// killBackup kills a backup after one of its first steps.
func (m *backupModel) killBackup() {
	cmd := exec.Command(holdfastBin, "--root-dir", m.root, "backup", "--now")
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		m.t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for range 3 + m.random.IntN(4) {
		lines.Scan()
	}
	_ = cmd.Process.Kill() // The backup may have ended.
	_ = cmd.Wait()
	m.holdfast("restic", "unlock")
}

// copy replaces the repository by a copy of it.
func (m *backupModel) copy() {
	m.mustShell(fmt.Sprintf(`mv %[1]s %[1]s.old; export RESTIC_FROM_REPOSITORY=%[1]s.old RESTIC_FROM_PASSWORD_FILE=%[2]s
		holdfast restic init --copy-chunker-params; holdfast restic copy; rm -r %[1]s.old`, m.repo.dir, m.repo.passwordFile))
}

func (m *backupModel) tag() { m.holdfast("restic", "tag", "--set", "audited") }

// damageAndRepair flips a bit in a pack or removes the pack, and then follows the manual.
func (m *backupModel) damageAndRepair() {
	packs := glob(m.t, m.repo.dir+"/data/*/"+strings.Repeat("?", 64))
	pack := packs[m.random.IntN(len(packs))]
	if m.random.IntN(2) == 0 {
		flipBit(m.t, pack)
	} else {
		m.mustShell("rm " + pack)
	}
	last := m.backups[len(m.backups)-1]
	last.mayFail = true
	m.verify(last)

	if out, err := m.try("backup", "--now", "--repair"); err != nil {
		m.wantOutput(out, "the backup was stored", "restic repair snapshots --forget")
		m.wantBackupProblems(health.BackupCheckFailed)
		for i := range m.backups {
			m.backups[i].mayFail = true
		}
		m.holdfast("restic", "repair", "snapshots", "--forget")
		m.holdfast("backup", "--now")
	}
	m.wantBackupProblems()
	m.record()
}

func flipBit(t *testing.T, file string) {
	t.Helper()
	content := readBytes(t, file)
	content[len(content)/2] ^= 1
	writeFile(t, file, string(content))
}

func (m *backupModel) verify(b modelBackup) {
	m.t.Helper()
	root := m.t.TempDir()
	args := append([]string{"--root-dir", root, "restore", "--new-identity", "--at", b.at}, m.repo.flags()...)
	out, err := exec.Command(holdfastBin, args...).CombinedOutput()
	// If a snapshot is lost altogether, the restore names the earlier backup that it takes.
	if err != nil || !bytes.Contains(out, []byte("reading the backup of node edge-1 of "+b.at)) {
		if !b.mayFail {
			m.t.Fatalf("restore the backup of %s: %v\n%s", b.at, err, out)
		}
		return
	}
	if got := m.fingerprint(root + "/volumes/*_app/data"); got != b.fingerprint {
		m.t.Fatalf("the backup of %s has\n%s\nwant\n%s", b.at, got, b.fingerprint)
	}
}
