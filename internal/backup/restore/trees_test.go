package restore

import (
	"errors"
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A mediaHost has three host directories. The two inner ones share the file bulk.
type mediaHost struct {
	*host
	data, downloads, library string
}

func newMediaHost(t *testing.T) mediaHost {
	t.Helper()
	h := mediaHost{host: newHost(t)}
	h.data, h.downloads, h.library = h.Disk+"/data", h.Disk+"/data/downloads", h.Disk+"/data/library"
	h.WriteNote(saved, h.data, h.downloads, h.library)
	h.WriteBulk(h.downloads, 1<<20)
	testkit.Must(t, os.Link(h.downloads+"/bulk", h.library+"/bulk"))
	for name, dir := range map[string]string{"organizer": h.data, "download": h.downloads, "player": h.library} {
		h.AddWorkload(name, dir, "")
	}
	return h
}

func (h mediaHost) wantLinked(want bool) {
	h.T.Helper()
	first, errFirst := os.Stat(h.downloads + "/bulk")
	second, errSecond := os.Stat(h.library + "/bulk")
	testkit.Must(h.T, errors.Join(errFirst, errSecond))
	if got := os.SameFile(first, second); got != want || first.Size() != 1<<20 || second.Size() != 1<<20 {
		h.T.Errorf("the two names are one file: got %t, want %t; their sizes are %d and %d", got, want, first.Size(), second.Size())
	}
}

func TestDirectoriesOfOneTree(t *testing.T) {
	t.Parallel()
	for name, backUp := range map[string]func(*host){"file": (*host).backUpToFile, "repository": (*host).backUpToRepository} {
		t.Run(name, func(t *testing.T) {
			h := newMediaHost(t)
			backUp(h.host)
			h.WriteNote(present, h.data, h.downloads, h.library)

			t.Log("the inner directories without the outer one")
			testkit.Must(t, h.overwrite(h.downloads, h.library))
			h.WantNote(saved, h.downloads, h.library)
			h.WantNote(present, h.data)
			h.wantLinked(false)
			h.mustUndo()

			t.Log("the outer directory alone")
			testkit.Must(t, h.overwrite(h.data))
			h.WantNote(saved, h.data)
			h.WantNote(present, h.downloads, h.library)
			h.steps.Want("hard links to files in " + h.downloads + ", " + h.library + " return as copies")
			h.mustUndo()

			t.Log("all of them")
			testkit.Must(t, h.overwrite(h.data, h.downloads, h.library))
			h.WantNote(saved, h.data, h.downloads, h.library)
			h.wantLinked(true)
			h.mustUndo()
			h.WantNote(present, h.data, h.downloads, h.library)

			t.Log("the node, with one directory that has survived")
			h.Stop()
			testkit.Must(t, errors.Join(os.RemoveAll(h.library), os.Remove(h.NoteFile(h.data))))
			h.mustRestoreNode(NodeConfig{Conflict: claimdata.Preserve})
			h.WantNote(saved, h.data, h.library)
			h.WantNote(present, h.downloads)

			t.Log("the node, on a new host")
			testkit.Must(t, os.RemoveAll(h.data))
			h.mustRestoreNode(NodeConfig{Conflict: claimdata.Preserve})
			h.WantNote(saved, h.data, h.downloads, h.library)
			h.wantLinked(true)
		})
	}
}

func TestStreamHasEachTreeOnce(t *testing.T) {
	h := newMediaHost(t)
	h.backUpToFile()
	file := h.source
	h.WriteNote(present, h.data, h.downloads, h.library)

	h.stream(0)
	if err := h.overwrite(h.downloads, h.library); !errors.Is(err, archive.ErrStream) {
		t.Errorf("got %v, want %v", err, archive.ErrStream)
	}
	h.WantNote(present, h.downloads, h.library)

	h.source = file
	h.stream(0)
	testkit.Must(t, h.overwrite(h.data, h.downloads, h.library))
	h.WantNote(saved, h.data, h.downloads, h.library)
	h.wantLinked(true)
}
