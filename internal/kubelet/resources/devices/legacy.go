package devices

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
)

// This file reads the checkpoints that earlier releases have written in a format other than upstream's.

// An envelope is the top level of a checkpoint of 0.1.0 or 0.2.0. Data is raw so that the checksum
// covers its exact bytes.
type envelope struct {
	Version  int             `json:"version"`
	Checksum string          `json:"checksum"` // SHA-256 of Data, in hexadecimal
	Data     json.RawMessage `json:"data"`
}

func (e envelope) decode() (record, error) {
	if e.Version != 1 {
		return record{}, fmt.Errorf("unsupported format version %d", e.Version)
	}
	if sum := sha256.Sum256(e.Data); hex.EncodeToString(sum[:]) != e.Checksum {
		return record{}, errors.New("checksum mismatch: the file is corrupt")
	}
	var r record
	err := json.Unmarshal(e.Data, &r)
	return r, err
}
