package restore

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBackupRetainsFileWhileRestoreIsUnfinished(t *testing.T) {
	for _, marker := range []string{instance.UnfinishedRestore, instance.UnfinishedClaims} {
		t.Run(marker, func(t *testing.T) {
			n := backuptest.NewNode(t, nodeconfig.Config{})
			source := snapshotOf(n)
			mustRestore(n, NodeConfig{RootDir: n.Root, Source: source}) // this builds a store
			file := source.File
			backuptest.WriteTree(t, n.Root, map[string]string{marker: "shop/db\n"})
			done, err := backupfile.Create(t.Context(), backupfile.Config{Instance: n.Instance, File: file, Progress: backuptest.Quiet{}})
			testkit.Must(t, err)
			if done.Former != file || done.File == file {
				t.Errorf("got %+v, want a backup beside %s", done.Placement, file)
			}
		})
	}
}

// A failingSource calls observe, and has no data.
type failingSource struct{ observe func() }

var errSource = errors.New("the source has failed")

func (s failingSource) Volume(context.Context, string) (claimdata.Stream, error) {
	s.observe()
	return nil, errSource
}

func (failingSource) Finish(context.Context) error { return nil }

func TestUnfinishedRestoreOfClaims(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	testkit.Must(t, unfinished.EditClaims(n.Root, []string{"shop/media"}, nil))
	session := nodeconfig.Config{}.Gate(n.Instance).Open(claimdata.SessionConfig{Progress: backuptest.Quiet{}})
	v := &claimdata.Volume{Claim: "shop/db", Kind: claimdata.Path, Path: filepath.Join(t.TempDir(), "db")}
	plan, err := session.Plan(t.Context(), []claimdata.Target{{Volume: v}}, claimdata.PlanOptions{})
	testkit.Must(t, err)

	source := failingSource{observe: func() {
		// This is the state that a kill leaves.
		if problems := unfinished.Problems(n.Root); len(problems) != 1 || !strings.HasSuffix(problems[0].Message, "shop/db, shop/media") {
			t.Errorf("during the restore: got %v", problems)
		}
	}}
	if err := applyClaims(t.Context(), n.Root, plan, source, backuptest.Quiet{}); !errors.Is(err, errSource) {
		t.Fatalf("got %v, want %v", err, errSource)
	}
	if got := unfinished.Claims(n.Root); !slices.Equal(got, []string{"shop/media"}) {
		t.Errorf("after a failure that changed nothing: got %q", got)
	}

	testkit.Must(t, unfinished.EditClaims(n.Root, []string{"shop/db"}, []string{"shop/media"}))
	testkit.Must(t, markClaimsFinished(n.Root, plan))
	if unfinished.Exists(n.Root) {
		t.Error("the restore is unfinished although it was repeated")
	}
}
