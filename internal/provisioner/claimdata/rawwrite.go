package claimdata

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// rawWritePrefix starts the name of the file of a rawWrite.
const rawWritePrefix = "writing-"

// A rawWrite records that a restore or an import has begun to write a raw device, and has not finished.
// The device may have a mixture of old and new data, so neither a pod nor a backup may read it.
type rawWrite struct {
	// Path is the path that the PersistentVolume names.
	Path     string    `json:"path"`
	Claim    string    `json:"claim"`
	ClaimUID types.UID `json:"claimUID"`
	// HeadBytes and HeadSHA256 describe the start of the new data. They are unset if that is all zeros,
	// as on a wiped device.
	HeadBytes  int64  `json:"headBytes,omitempty"`
	HeadSHA256 string `json:"headSHA256,omitempty"`
}

func (w rawWrite) cause() string {
	return fmt.Sprintf("%s is partly written, because a restore or an import has not finished", w.Path)
}

func (g *Gate) rawWriteRemedy(w rawWrite) shellword.Remedy {
	return shellword.Remedyf("run %q, or repeat the import with --overwrite; or, without a backup, accept the device as it is with %q",
		g.overwriteCommand(w.Claim), g.cfg.Command.Arg("disks", "takeover", w.Path))
}

// overwriteCommand returns the command that replaces the data of a claim from a backup.
func (g *Gate) overwriteCommand(claim string) shellword.Line {
	return g.cfg.Command.Arg("restore").Flag("--claim", claim).Flag("--overwrite").Arg("BACKUP")
}

// appliesTo reports whether the volume has the data that the write has left. A later claim of the
// device has that data if the data was recovered, and not if the device was wiped. The first bytes of
// the device show which is the case.
func (w rawWrite) appliesTo(v *Volume) (bool, error) {
	if w.ClaimUID == v.ClaimUID {
		return true, nil
	}
	device, err := os.Open(v.Path)
	if err != nil {
		return false, err
	}
	defer device.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, io.LimitReader(device, w.HeadBytes)); err != nil {
		return false, err
	}
	return fmt.Sprintf("%x", hash.Sum(nil)) == w.HeadSHA256, nil
}

func (g *Gate) rawWriteFile(path string) string {
	sum := sha256.Sum256([]byte(path))
	return filepath.Join(g.cfg.Owner.StateDir, fmt.Sprintf("%s%x", rawWritePrefix, sum[:8]))
}

// beginRawWrite durably records that data which starts with head is about to be written to a volume.
func (g *Gate) beginRawWrite(v *Volume, head []byte) error {
	w := rawWrite{Path: v.Path, Claim: v.Claim, ClaimUID: v.ClaimUID}
	if !isZero(head) {
		w.HeadBytes = int64(len(head))
		w.HeadSHA256 = fmt.Sprintf("%x", sha256.Sum256(head))
	}
	return g.saveRawWrite(w)
}

func (g *Gate) saveRawWrite(w rawWrite) error {
	data, err := json.Marshal(w)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(g.cfg.Owner.StateDir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(g.rawWriteFile(w.Path), append(data, '\n'), 0o600)
}

// endRawWrite removes the record of the device at path, and reports whether there was one.
func (g *Gate) endRawWrite(path string) (existed bool, _ error) {
	err := os.Remove(g.rawWriteFile(path))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return true, err
	}
	// The removal is synced: a record that came back after a power cut would block pods from a complete
	// device.
	return true, atomicfile.SyncDir(g.cfg.Owner.StateDir)
}

func readRawWrite(file string) (rawWrite, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return rawWrite{}, err
	}
	var w rawWrite
	if err := json.Unmarshal(data, &w); err != nil {
		return rawWrite{}, fmt.Errorf("%s is damaged: %w", file, err)
	}
	return w, nil
}

// checkWritten returns an error for a device that a restore or an import has left partly written.
func (g *Gate) checkWritten(v *Volume) error {
	if v.Kind != Block && v.Kind != Disk {
		return nil
	}
	w, err := readRawWrite(g.rawWriteFile(v.Path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s may be partly written: %w: %s", v.Path, err, g.rawWriteRemedy(rawWrite{Path: v.Path, Claim: v.Claim}))
	}

	isPartlyWritten, err := w.appliesTo(v)
	if err != nil {
		return err
	}
	if !isPartlyWritten {
		_, err := g.endRawWrite(v.Path)
		return err
	}
	if w.ClaimUID != v.ClaimUID {
		w.Claim = v.Claim
		w.ClaimUID = v.ClaimUID
		_ = g.saveRawWrite(w) // only the status needs the claim's present name
	}
	return fmt.Errorf("%s: %s", w.cause(), g.rawWriteRemedy(w))
}

// partlyWrittenDevices reports the devices for which pods wait. It reads only the records.
func (g *Gate) partlyWrittenDevices(isUsed func(claim string) bool) (problems []health.Problem) {
	entries, _ := os.ReadDir(g.cfg.Owner.StateDir) // the provisioner reports an unreadable directory
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), rawWritePrefix) {
			continue
		}
		// The pod's own problem reports a damaged record.
		w, err := readRawWrite(filepath.Join(g.cfg.Owner.StateDir, e.Name()))
		if err != nil || !isUsed(w.Claim) {
			continue
		}
		problem := health.Problem{Code: health.VolumeFailed, Severity: health.Error, Message: w.cause(), Hint: g.rawWriteRemedy(w)}
		problems = append(problems, about(w.Claim, problem))
	}
	return problems
}

func isZero(data []byte) bool {
	return !slices.ContainsFunc(data, func(b byte) bool { return b != 0 })
}
