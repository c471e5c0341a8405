package csi

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// A record contains what is needed to unpublish and unstage a volume without the API. The JSON keys
// are upstream's. It contains no secrets.
type record struct {
	Spec       string `json:"specVolID,omitempty"` // the volume's name in the pod, or its PersistentVolume's name
	Handle     string `json:"volumeHandle"`
	Driver     string `json:"driverName"`
	Node       string `json:"nodeName,omitempty"`
	Attachment string `json:"attachmentID,omitempty"`
	Mode       string `json:"volumeLifecycleMode,omitempty"`
}

// maxRecord limits the size of a record, in bytes. It is far more than valid names need.
const maxRecord = 64 << 10

func (r *record) volume() volume { return volume{r.Driver, r.Handle} }

func (r *record) ephemeral() bool { return r.Mode == string(storagev1.VolumeLifecycleEphemeral) }

// readRecord reads the record in dir. If there is none, the error matches fs.ErrNotExist.
func readRecord(dir string) (*record, error) {
	data, _, err := regularfile.ReadAll(filepath.Join(dir, recordName), maxRecord)
	if err != nil {
		return nil, fmt.Errorf("read the volume record: %w", err)
	}
	r, err := parseRecord(data)
	if err != nil {
		return nil, fmt.Errorf("read the volume record: %s: %w", filepath.Join(dir, recordName), err)
	}
	return r, nil
}

// parseRecord parses a record written by Holdfast or by the upstream kubelet.
func parseRecord(data []byte) (*record, error) {
	var r record
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, err
	}
	switch {
	case r.Handle == "":
		return nil, errors.New("volumeHandle is empty")
	case !isName(r.Driver):
		return nil, fmt.Errorf("%q is not a valid driver name", r.Driver)
	}
	return &r, nil
}

// isName reports whether a driver name is usable as a directory name.
func isName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= 63 && !strings.ContainsAny(name, "/\x00")
}

func (r *record) write(dir string) error {
	data, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode the volume record: %w", err)
	}
	have, err := readRecord(dir)
	if err == nil && *have == *r {
		return nil
	}
	if err := atomicfile.Write(filepath.Join(dir, recordName), append(data, '\n'), 0o600); err != nil {
		return fmt.Errorf("write the volume record: %w", err)
	}
	return nil
}

func isNotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }
