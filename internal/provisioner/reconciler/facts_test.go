package reconciler

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestDirtiest(t *testing.T) {
	record := func(phase lifecycle.Phase, sectors uint64) lifecycle.Record {
		return lifecycle.Record{Phase: phase, Writes: diskprobe.WriteCounter{Epoch: "boot", Sectors: sectors}}
	}
	for name, test := range map[string]struct{ want, other lifecycle.Record }{
		"retained data before a due wipe": {lifecycle.Record{Phase: lifecycle.PhaseUsed, Retain: true}, record(lifecycle.PhaseWiping, 0)},
		"a due wipe before other data":    {record(lifecycle.PhaseWiping, 0), record(lifecycle.PhaseUsed, 0)},
		"data before a later wipe":        {record(lifecycle.PhaseUsed, 1), record(lifecycle.PhaseClean, 2)},
		"the later of two wipes":          {record(lifecycle.PhaseClean, 2), record(lifecycle.PhaseClean, 1)},
	} {
		test.want.ID = "want"
		for _, records := range [][]lifecycle.Record{{test.want, test.other}, {test.other, test.want}} {
			if got := dirtiest(records); got.ID != "want" {
				t.Errorf("%s: got %+v", name, got)
			}
		}
	}
}
