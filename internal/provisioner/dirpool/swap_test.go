package dirpool

import (
	"path/filepath"
	"testing"
	"time"
)

// A volume whose directory is lost has no record to start from, so its caller creates a new one.
func TestSwapWritesAReadableRecordForALostVolume(t *testing.T) {
	const name = "pvc-1_default_notes"
	pool := Pool(t.TempDir())
	built := filepath.Join(t.TempDir(), "built")
	record := Record{Claim: "default/notes", Bytes: 1 << 20}
	if _, err := Build(built, record, QuotaNever, func(string) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if err := pool.Swap(name, built, record, pool.replacedName(name), time.Hour); err != nil {
		t.Fatal(err)
	}

	got, err := pool.Record(name)
	if err != nil {
		t.Fatal(err)
	}
	if got.Claim != record.Claim {
		t.Errorf("the volume belongs to claim %q, want %q", got.Claim, record.Claim)
	}
}
