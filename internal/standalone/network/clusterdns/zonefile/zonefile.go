// Package zonefile defines the file through which the agent passes the cluster's
// DNS records to the name server. The two may be of different versions during an
// upgrade, so the file carries a format version.
package zonefile

import (
	"encoding/json"
	"fmt"
)

// Name is the name of the file in the name server's directory.
const Name = "records.json"

// Domain is the cluster domain.
const Domain = "cluster.local"

const formatVersion = 1

// A Type is a DNS record type.
type Type string

// The record types of the Kubernetes DNS specification.
const (
	A     Type = "A"
	AAAA  Type = "AAAA"
	CNAME Type = "CNAME"
	PTR   Type = "PTR"
	SRV   Type = "SRV"
)

// A Record is one resource record. Names are in lower case and end with a dot.
type Record struct {
	Name string `json:"name"`
	Type Type   `json:"type"`
	// Value is an address for A and AAAA, and a name for the other types.
	Value string `json:"value"`
	// Port is set for SRV.
	Port uint16 `json:"port,omitempty"`
}

type file struct {
	Version int      `json:"version"`
	Records []Record `json:"records"`
}

// Encode returns the content of a file that holds records.
func Encode(records []Record) ([]byte, error) {
	return json.Marshal(file{formatVersion, records})
}

// Decode returns the records of a file. It rejects other format versions.
func Decode(data []byte) ([]Record, error) {
	var f file
	if err := json.Unmarshal(data, &f); err != nil {
		return nil, err
	}
	if f.Version != formatVersion {
		return nil, fmt.Errorf("format version is %d, want %d", f.Version, formatVersion)
	}
	return f.Records, nil
}
