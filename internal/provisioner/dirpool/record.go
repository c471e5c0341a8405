package dirpool

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const (
	recordFile = localvolume.DirectoryRecord
	// recordVersion is the format of the files in this package; internal/FORMATS.md
	// describes them.
	recordVersion = 1
)

// A Record is the metadata stored beside a volume's data. Where an API object disagrees with it,
// the record is right.
type Record struct {
	Version int    `json:"version"`
	Claim   string `json:"claim"` // NAMESPACE/NAME of its last claim
	Bytes   int64  `json:"bytes"` // the allocated size
	Limit   Limit  `json:"limit,omitempty"`
	// Project is the ID of the volume's project, if Limit is ProjectQuota.
	Project uint32 `json:"project,omitempty"`
	// Pending is true from Create until a PersistentVolume is observed.
	Pending bool `json:"pending,omitempty"`
	// Kept is true from MarkKept until a PersistentVolume is observed: the node was uninstalled along
	// with the volume's claim.
	Kept bool `json:"kept,omitempty"`

	// ClaimUID and PVUID identify the last objects that had the volume. 0.2.0 recorded neither.
	ClaimUID types.UID `json:"claimUID,omitempty"`
	PVUID    types.UID `json:"pvUID,omitempty"`
	// FormerClaims are the claims that had the volume before an administrator gave it to another claim.
	FormerClaims []types.UID `json:"formerClaims,omitempty"`
	// Released indicates that the claim's deletion was observed.
	Released bool `json:"released,omitempty"`
	// Ephemeral indicates that the claim was a pod's generic ephemeral volume.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// Retain indicates that the reclaim policy was Retain when the PersistentVolume was last observed.
	// Restoring an older store does not change the policy back to Delete.
	Retain bool `json:"retain,omitempty"`
	// Exported indicates that the volume was exported, so that a cluster may be using it.
	Exported bool `json:"exported,omitempty"`
	// Unfilled indicates that an import into the empty volume has begun, and has not succeeded.
	Unfilled bool `json:"unfilled,omitempty"`
	// Replacement is a PersistentVolume that is to be created, while the volume changes its path.
	Replacement json.RawMessage `json:"replacement,omitempty"`

	// Deleted and Expires are set for a volume that can be undeleted.
	Deleted time.Time `json:"deleted,omitzero"`
	Expires time.Time `json:"expires,omitzero"`
}

// write stores the record in the volume's directory. It sets the format's version, which other
// packages do not know.
func (r *Record) write(dir string) error {
	r.Version = recordVersion
	return statefile.Save(filepath.Join(dir, recordFile), r)
}

func readRecord(dir string) (Record, error) {
	path := filepath.Join(dir, recordFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return Record{}, err
	}
	r, err := parseRecord(data)
	if err != nil {
		return Record{}, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

func parseRecord(data []byte) (Record, error) {
	switch r, err := statefile.Decode[Record]("the record", data, recordVersion); {
	case err != nil:
		return Record{}, err
	case r.Bytes <= 0:
		return Record{}, fmt.Errorf("bytes: %d is not a valid size", r.Bytes)
	default:
		return r, nil
	}
}
