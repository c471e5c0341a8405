package diskprobe

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// Findings are the result of probing a volume.
type Findings struct {
	Hazards []Hazard
	// Empty indicates that a mount point holds at most an empty lost+found, or that a device has no
	// signature and its first and last MiB are zero. It does not prove a wipe.
	Empty      bool
	Signatures []string // on a device, by blkid's names
	Content    string   // human-readable, such as "ext4" or "nothing"
}

// Probe returns the hazards and the content of an entry of the latest Scan or Inspect. The error
// matches ErrReplaced if the entry has become another volume since.
//
// It briefly opens a device exclusively, which would fail a concurrent mount or mkfs: do not probe
// a volume that a pod may be about to use.
func (inv *Inventory) Probe(ctx context.Context, e Entry) (Findings, error) {
	if e.Err != nil {
		return Findings{}, e.Err
	}
	v := inv.last.Load()
	findings, err := withTimeout(ctx, &inv.calls, v.key(e.Path), func() (Findings, error) { return v.probe(ctx, e) }, nil)
	if err != nil {
		return Findings{}, fmt.Errorf("probe %q: %w", e.Path, err)
	}
	return findings, nil
}

func (v *view) probe(ctx context.Context, e Entry) (Findings, error) {
	h, err := v.open(e.Path)
	if err != nil {
		return Findings{}, err
	}
	defer h.file.Close()
	if err := expect(e.Identity, h.id); err != nil {
		return Findings{}, err
	}
	found, err := v.hazards(h)
	if err != nil {
		return Findings{}, err
	}
	if !found.has(InUse) {
		switch volume, err := h.claim(ctx, unix.O_RDONLY, 20*time.Millisecond); {
		case errors.Is(err, errBusy):
			found.addf(InUse, "%v", err)
		case err != nil:
			return Findings{}, err
		default:
			volume.Release()
		}
	}
	findings, err := content(h.file, h.id)
	findings.Hazards = found
	return findings, err
}

// content returns the findings of an open volume, without its hazards.
func content(file *os.File, id Identity) (Findings, error) {
	if id.Kind == Block {
		c, err := blockdev.Scan(blockdev.DirectReader{File: file}, id.Size)
		return Findings{Empty: c.Blank(), Signatures: c.Names, Content: c.String()}, err
	}
	names, err := firstNames(file, ".")
	if err != nil {
		return Findings{}, err
	}
	if slices.Equal(names, []string{"lost+found"}) {
		if inside, err := firstNames(file, "lost+found"); err == nil {
			names = inside
		}
	}
	if len(names) > 0 {
		return Findings{Content: "files"}, nil // file names are tenant data too
	}
	return Findings{Empty: true, Content: "nothing"}, nil
}

// firstNames returns at most two of the names in a directory of parent.
func firstNames(parent *os.File, name string) ([]string, error) {
	dir, err := openDirectory(parent, name)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	return names, err
}
