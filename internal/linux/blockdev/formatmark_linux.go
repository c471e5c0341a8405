package blockdev

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// A FormatMark is the path of a file that proves that a device was blank when formatting began. The remains of an
// interrupted mkfs can then be told from data.
type FormatMark string

type formatMarkFile struct {
	Version int      `json:"version"`
	Device  Identity `json:"device"`
}

const formatMarkVersion = 1

// Covers reports whether an earlier attempt began to format the device.
func (m FormatMark) Covers(d *Device) (bool, error) {
	data, err := os.ReadFile(string(m))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	mark, err := statefile.Decode[formatMarkFile](string(m), data, formatMarkVersion)
	if err != nil {
		return false, nil // a marker that is truncated or of another version does not show that the device was blank
	}
	return mark.Device.Same(d.Identity()), nil
}

// Write durably records that the device was blank, now or at an earlier attempt.
func (m FormatMark) Write(d *Device) error {
	if err := os.MkdirAll(filepath.Dir(string(m)), 0o750); err != nil {
		return err
	}
	return statefile.Save(string(m), formatMarkFile{formatMarkVersion, d.Identity()})
}

// Remove removes the file, if it exists.
func (m FormatMark) Remove() error {
	if err := os.Remove(string(m)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
