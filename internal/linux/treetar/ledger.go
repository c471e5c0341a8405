package treetar

import (
	"crypto/sha256"
	"encoding/binary"
	"time"
)

// A Ledger describes the files of an earlier copy of a tree, which an archiver such as restic has made.
// The archiver takes a file's content from that copy whenever the path, size and modification time are
// unchanged. A file can change and retain all three, so the ledger also has its inode number and ctime.
// They show whether the content in the copy is still correct.
//
// A Ledger can be encoded with encoding/gob.
type Ledger map[ledgerKey]ledgerEntry

// A ledgerKey is a hash of what the archiver compares.
type ledgerKey [16]byte

// A ledgerEntry completes the stamp that a file had when its content was copied. It is zero if the file
// may have changed since without getting another stamp.
type ledgerEntry struct {
	Number  uint64  // the inode number
	Changed instant // ctime
}

func keyOf(path string, size int64, modified instant) ledgerKey {
	// An archiver lists its files as JSON, which replaces each byte that is not valid UTF-8. The conversion
	// to runes does the same, so that both forms of a path have one key.
	data := []byte(string([]rune(path)))
	data = binary.BigEndian.AppendUint64(data, uint64(size))
	data = binary.BigEndian.AppendUint64(data, uint64(modified.Sec))
	data = binary.BigEndian.AppendUint32(data, modified.Nsec)
	hash := sha256.Sum256(data)
	return ledgerKey(hash[:])
}

func (r *record) key() ledgerKey { return keyOf(r.path, r.size, r.modified) }

func (r *record) ledgerEntry() ledgerEntry { return ledgerEntry{r.number, r.changed} }

// hasContentOf reports whether the earlier copy has the present content of a file.
func (l Ledger) hasContentOf(r *record) bool {
	known, ok := l[r.key()]
	return ok && known == r.ledgerEntry()
}

// resembles reports whether the archiver would take the content of a file from the earlier copy.
func (l Ledger) resembles(r *record) bool {
	_, ok := l[r.key()]
	return ok
}

// A Difference sums up the files whose content an earlier copy lacks.
type Difference struct {
	// All counts all such files.
	All Usage
	// Settled counts the files that are not being written; see [Scan]. A copy that is made while the
	// tree is in use would have their correct content.
	Settled Usage
	// Disguised counts the settled files that the archiver would mistake for unchanged.
	Disguised Usage
}

// Compare returns what the copy that a ledger describes lacks.
func (i *Inventory) Compare(earlier Ledger) (d Difference) {
	for _, r := range i.records {
		if !r.hasContent() || earlier.hasContentOf(r) {
			continue
		}
		d.All.Add(r.allocated, false)
		if !r.settled {
			continue
		}
		d.Settled.Add(r.allocated, false)
		if earlier.resembles(r) {
			d.Disguised.Add(r.allocated, false)
		}
	}
	return d
}

// A CopiedFile is a regular file as an archiver has seen it.
type CopiedFile struct {
	Path     string // relative to the top of the tree
	Inode    uint64
	Size     int64
	Modified time.Time
	Changed  time.Time
}

// LedgerOfCopy returns the ledger of a copy that was made after the scan, while the tree was in use.
// The archiver has started from the copy that earlier describes. list enumerates the new copy.
func (i *Inventory) LedgerOfCopy(earlier Ledger, list func(visit func(CopiedFile)) error) (Ledger, error) {
	correct := Ledger{}
	for _, r := range i.records {
		wasRead := r.settled && !earlier.resembles(r)
		if r.hasContent() && (wasRead || earlier.hasContentOf(r)) {
			correct[r.key()] = r.ledgerEntry()
		}
	}

	ledger := Ledger{}
	err := list(func(f CopiedFile) {
		key := keyOf(f.Path, f.Size, instantOf(f.Modified))
		seen := ledgerEntry{f.Inode, instantOf(f.Changed)}
		if correct[key] != seen {
			seen = ledgerEntry{}
		}
		ledger[key] = seen
	})
	return ledger, err
}
