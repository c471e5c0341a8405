package claimdata

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// A lookalike is the path of a directory that resembles a stage, and has no [stageRecord]. A pod may have created it. Or
// it is left from a restore by a release before 0.10.0, or by a node whose root directory is lost. The node cannot
// distinguish these cases, so it treats the directory as ordinary data, and warns.
type lookalike string

// lookalikeIn returns the lookalike at the top of a filesystem, or "".
func (g *Gate) lookalikeIn(top filesystem) lookalike {
	isRecorded := func(r *stageRecord) bool { return r.id.Find(top.dir) == treetar.StageName }
	if !treetar.ResemblesStage(top.dir) || slices.ContainsFunc(g.stageRecords(), isRecorded) {
		return ""
	}
	return lookalike(top.describe(filepath.Join(top.dir, treetar.StageName)))
}

func (l lookalike) cause() string {
	return fmt.Sprintf("%s looks like the rest of an interrupted restore or import, of which this node has no record, so no file was moved", string(l))
}

func (l lookalike) remedy() shellword.Remedy {
	return shellword.Remedyf("if a restore or an import was interrupted, the volume may have only a part of its files: stop its pods, and repeat that command "+
		"with --overwrite, which replaces the present files; otherwise rename %s, and restart the pods", string(l))
}
