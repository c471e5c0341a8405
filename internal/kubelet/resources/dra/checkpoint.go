package dra

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// The file's name and format are upstream's, so that either kubelet can replace the other under
// running pods. The names of the fields below are its JSON keys.
const (
	checkpointFile    = "dra_manager_state"
	checkpointKind    = "DRACheckpoint"
	checkpointVersion = "checkpoint.dra.kubelet.k8s.io/v1"
)

// An envelope is the top level of the file.
type envelope struct {
	Data     string // a payload, as JSON
	Checksum uint32 // CRC-32 of Data
}

type payload struct {
	metav1.TypeMeta
	ClaimInfoStateList []record
}

// A record is a claim that its drivers may have prepared.
type record struct {
	ClaimUID    types.UID
	ClaimName   string
	Namespace   string
	PodUIDs     sets.Set[types.UID]
	DriverState map[string]driverState // has every driver of the allocation
}

func (r *record) key() types.NamespacedName {
	return types.NamespacedName{Namespace: r.Namespace, Name: r.ClaimName}
}

type driverState struct {
	Devices []device // from the last NodePrepareResources
	// SkipNodeOperations lists the calls that the driver does not need.
	SkipNodeOperations []resourcev1.SkipNodeOperation `json:"skipNodeOperations,omitempty"`
}

type device struct {
	PoolName     string
	DeviceName   string
	ShareID      *string
	RequestNames []string // empty if the device belongs to every request
	CDIDeviceIDs []string
}

// encode returns the file's content, or nil if there are no records. It sorts records.
func encode(records []record) ([]byte, error) {
	if len(records) == 0 {
		return nil, nil
	}
	slices.SortFunc(records, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.ClaimName, b.ClaimName))
	})
	data, err := json.Marshal(payload{
		TypeMeta:           metav1.TypeMeta{Kind: checkpointKind, APIVersion: checkpointVersion},
		ClaimInfoStateList: records,
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(envelope{Data: string(data), Checksum: crc32.ChecksumIEEE(data)})
}

func decode(content []byte) ([]record, error) {
	var e envelope
	if err := json.Unmarshal(content, &e); err != nil {
		return nil, err
	}
	if crc32.ChecksumIEEE([]byte(e.Data)) != e.Checksum {
		return nil, errors.New("checksum mismatch")
	}
	var p payload
	if err := json.Unmarshal([]byte(e.Data), &p); err != nil {
		return nil, err
	}
	if p.APIVersion != checkpointVersion {
		return nil, fmt.Errorf("unknown apiVersion %q", p.APIVersion)
	}
	// Drop claims without a pod. Upstream does not record such a claim, and no pod's termination would
	// release it.
	return slices.DeleteFunc(p.ClaimInfoStateList, func(r record) bool { return len(r.PodUIDs) == 0 }), nil
}

// A checkpoint is the file that stores the records.
type checkpoint struct {
	path string

	mu    sync.Mutex // serializes saves, and guards saved
	saved []byte     // the encoding of the records in the file
}

func openCheckpoint(dir string, log *slog.Logger) (*checkpoint, []record, error) {
	c := &checkpoint{path: filepath.Join(dir, checkpointFile)}
	content, err := os.ReadFile(c.path)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	records, err := decode(content)
	if err != nil {
		aside := c.aside()
		log.Error("moving an invalid DRA checkpoint aside; the claims of running pods may not be unprepared", "path", c.path, "to", aside, "err", err)
		return c, nil, os.Rename(c.path, aside)
	}
	c.saved, err = encode(records)
	return c, records, err
}

// aside returns the path to which a damaged file is moved.
func (c *checkpoint) aside() string { return c.path + ".aside" }

// save stores the current records. It writes nothing if the file has them already, so that pods
// start again on a full disk, and removes the file if there are none.
func (c *checkpoint) save(current func() []record) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	content, err := encode(current())
	switch {
	case err != nil: // returned below
	case bytes.Equal(content, c.saved): // the file is up to date
	case content == nil:
		if err = os.Remove(c.path); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	default:
		err = atomicfile.Write(c.path, content, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the DRA checkpoint: %w", err)
	}
	c.saved = content
	return nil
}
