package dirpool

import (
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// ageFile records how long a deleted volume has been in the trash. The record's times cannot say
// that: the clock may have been wrong when the volume was deleted, or may be wrong now.
const ageFile = "age.json"

// A savedAge is the content of ageFile.
type savedAge struct {
	Version int `json:"version"`
	// Deleted repeats Record.Deleted. It shows that the file is not left from an earlier deletion.
	Deleted time.Time `json:"deleted"`
	Seconds int64     `json:"seconds"`
}

// TrashPeriod returns how long a deleted volume is to be retained. Deleted and Expires were derived
// from one reading of the clock, so their difference is right even if the clock was not.
func (r *Record) TrashPeriod() time.Duration { return r.Expires.Sub(r.Deleted) }

// SaveAge records the Age of the deleted volume v, which has that name.
func (p Pool) SaveAge(name string, v *Volume) error {
	age := savedAge{Version: recordVersion, Deleted: v.Deleted, Seconds: int64(v.Age / time.Second)}
	return statefile.Save(filepath.Join(p.deleted(name), ageFile), age)
}

// readAge returns the saved age of the deleted volume in dir. Without a valid file the age is 0,
// which can only prolong the volume's time in the trash.
func readAge(dir string, deleted time.Time) time.Duration {
	age, err := statefile.Load[savedAge](filepath.Join(dir, ageFile), recordVersion)
	if err != nil || !age.Deleted.Equal(deleted) {
		return 0
	}
	return max(0, time.Duration(age.Seconds)*time.Second)
}
