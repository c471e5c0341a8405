package ondemand

import (
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// trashOf returns a provisioner, and a pool on a filesystem of 100 MiB with that much free space. The pool's trash has
// a volume of 10 MiB for each claim. The volumes were created in the given order, and deleted in the same order.
func trashOf(t *testing.T, freeMiB int64, claims ...string) (*Provisioner, *pool) {
	t.Helper()
	in := &pool{Class: dirpool.Class{HostDir: t.TempDir()}}
	in.Filesystem = dirpool.Filesystem{Size: 100 * mebibyte, Free: freeMiB * mebibyte}
	in.Deleted = map[string]*dirpool.Volume{}
	for i, claim := range claims {
		name := dirpool.Prefix + filepath.Base(claim)
		testkit.Must(t, os.MkdirAll(in.Pool().DeletedPath(name), 0o700))
		at := time.Unix(int64(i), 0)
		in.Deleted[name] = &dirpool.Volume{Record: dirpool.Record{Claim: claim, Deleted: at}, Created: at, Counted: true, Used: 10 * mebibyte}
	}
	p, err := New(Config{Client: fake.NewSimpleClientset(), NodeName: "node", Events: record.NewFakeRecorder(1), Log: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	return p, in
}

func wantErased(t *testing.T, in *pool, want ...string) {
	t.Helper()
	if !slices.Equal(in.Purging, want) {
		t.Errorf("got %q erased and %q kept, want %q erased", in.Purging, slices.Sorted(maps.Keys(in.Deleted)), want)
	}
}

func TestUnusedQuotaErasesNoTrash(t *testing.T) {
	p, in := trashOf(t, 60, "owner/db")
	in.Volumes = map[string]*dirpool.Volume{"pvc-large": {Record: dirpool.Record{Claim: "user/large", Bytes: 70 * mebibyte}, Counted: true}}
	p.relievePressure([]*pool{in})
	wantErased(t, in)
}

func TestShortageCostsTheNamespaceThatCameLast(t *testing.T) {
	for name, ownerDeletedAt := range map[string]int64{"the owner deleted first": 0, "the owner deleted last": 9} {
		t.Run(name, func(t *testing.T) {
			p, in := trashOf(t, 10, "owner/db", "user/first", "user/second")
			in.Deleted["pvc-db"].Deleted = time.Unix(ownerDeletedAt, 0)
			p.relievePressure([]*pool{in})
			wantErased(t, in, "pvc-first")
		})
	}
}

func TestImageErasesTheTrashOfItsNamespaceFirst(t *testing.T) {
	// Of the 40 MiB that are free, 22 can be spared.
	for name, test := range map[string]struct {
		trash      []string
		mib        int64
		wantErased []string
	}{
		"it fits":                     {trash: []string{"db/old", "web/own"}, mib: 22},
		"its own trash suffices":      {trash: []string{"db/old", "web/own", "db/new"}, mib: 32, wantErased: []string{"pvc-own"}},
		"its own trash is too little": {trash: []string{"db/old", "web/own"}, mib: 33, wantErased: []string{"pvc-own"}},
		"it has no trash":             {trash: []string{"db/old", "user/first", "user/second"}, mib: 23, wantErased: []string{"pvc-first"}},
		"the trash is empty":          {mib: 35},
	} {
		t.Run(name, func(t *testing.T) {
			p, in := trashOf(t, 40, test.trash...)
			err := p.makeSpace(in, []*pool{in}, "web", test.mib*mebibyte)
			wantErased(t, in, test.wantErased...)
			var want error
			if test.wantErased != nil {
				want = errStale
			}
			if !errors.Is(err, want) {
				t.Errorf("got the error %v, want %v", err, want)
			}
		})
	}
}
