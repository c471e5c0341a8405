// Package statefile loads and saves state files: JSON objects whose member "version" is the version of their
// format, from 1. It enforces the two rules that let releases replace each other:
//
//   - A file with a newer version than the caller's is not decoded.
//   - No file's version rises while an upgrade is on trial, because the previous release may then be put back.
//     A new file counts as version 1.
//
// The kubelet's checkpoints are not state files. The device checkpoint has upstream's format, without a version.
// A pod checkpoint is a header before a body that may be ciphertext, and only the kubelet of a cluster writes it.
// Package checkpointfile rejects a newer version.
package statefile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// UpgradeDir is where an upgrade retains the previous programs.
const UpgradeDir = "/var/lib/holdfast-upgrade"

// trialMarker exists until the installed programs have been ready after a reboot.
const trialMarker = UpgradeDir + "/trial"

var (
	// ErrNewer is returned for a file whose version the caller does not know. The file must be left unchanged,
	// unless it is a cache.
	ErrNewer = errors.New("written by a newer Holdfast")
	// ErrDamaged is returned for a file that has no version, or does not match its version's format.
	ErrDamaged = errors.New("damaged")
	// ErrOnTrial is returned for a value that would raise the version of its file during the trial of an
	// upgrade. The caller must write the file's present format instead.
	ErrOnTrial = errors.New("an upgrade is on trial, and the previous release could not read the file")
)

// IsOnTrial reports whether an upgrade may still be undone.
func IsOnTrial() bool { return mayExist(trialMarker) }

func mayExist(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// Load reads a file of a version up to newest. After an error it returns the zero T. The error for a missing
// file matches [fs.ErrNotExist].
func Load[T any](path string, newest int) (T, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		var zero T
		return zero, err
	}
	return Decode[T](path, data, newest)
}

// Decode is [Load] for content that the caller has read. name identifies the file in errors.
func Decode[T any](name string, data []byte, newest int) (T, error) {
	var value, zero T
	version, err := versionOf(data)
	if version > newest {
		return zero, fmt.Errorf("%s has version %d, and this release reads up to %d: %w (use that newer version)", name, version, newest, ErrNewer)
	}
	if err == nil {
		err = json.Unmarshal(data, &value)
	}
	if err != nil {
		return zero, fmt.Errorf("%s is %w: %w", name, ErrDamaged, err)
	}
	return value, nil
}

// Save replaces a file atomically and durably, with mode 0600.
func Save(path string, value any) error {
	data, err := Encode(path, value)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600)
}

// SaveIndented is [Save] for a file that people or scripts read.
func SaveIndented(path string, value any, perm fs.FileMode) error {
	data, err := Encode(path, value)
	if err != nil {
		return err
	}
	var indented bytes.Buffer
	if err := json.Indent(&indented, data, "", "  "); err != nil {
		return err
	}
	return atomicfile.Write(path, indented.Bytes(), perm)
}

// Write is [Save] for JSON that the caller has encoded.
func Write(path string, data []byte, perm fs.FileMode) error {
	if err := checkVersion(path, data, trialMarker); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return atomicfile.Write(path, data, perm)
}

// Encode returns what [Save] would write, for a caller that encrypts or compares the content first. A compact
// [json.RawMessage] in value retains its bytes.
func Encode(path string, value any) ([]byte, error) {
	var data bytes.Buffer
	encoder := json.NewEncoder(&data)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	if err == nil {
		err = checkVersion(path, data.Bytes(), trialMarker)
	}
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	return data.Bytes(), nil
}

// checkVersion returns an error unless the version of data may replace the version of the file at path.
func checkVersion(path string, data []byte, trialMarker string) error {
	version, err := versionOf(data)
	if err != nil || version == 1 {
		return err
	}
	if !mayExist(trialMarker) {
		return nil
	}
	present, _ := os.ReadFile(path) // a missing or damaged file permits only version 1
	if presentVersion, _ := versionOf(present); version > presentVersion {
		return fmt.Errorf("version %d: %w", version, ErrOnTrial)
	}
	return nil
}

func versionOf(data []byte) (int, error) {
	var header struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(data, &header); err != nil {
		return 0, err
	}
	if header.Version < 1 {
		return 0, errors.New("it has no version")
	}
	return header.Version, nil
}
