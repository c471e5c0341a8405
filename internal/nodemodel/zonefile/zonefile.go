// Package zonefile defines the file through which the agent passes the cluster's
// DNS records to the name server. The two may be of different versions during an
// upgrade, so the file carries a format version.
package zonefile

import (
	"encoding/json"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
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

// Rewrite gives a name the addresses of another name. Unlike a CNAME, it is invisible to clients.
const Rewrite Type = "REWRITE"

// A Record is one resource record. Names are in lower case and end with a dot. Outside the
// cluster domain, a first label "*" stands for any one label.
type Record struct {
	Name string `json:"name"`
	Type Type   `json:"type"`
	// Value is an address for A and AAAA, and a name for the other types.
	Value string `json:"value"`
	// Port is set for SRV.
	Port uint16 `json:"port,omitempty"`
}

// A Zone is the content of the file.
type Zone struct {
	Records []Record `json:"records"`
	// Namespaces lists the cluster's namespaces.
	Namespaces []string `json:"namespaces,omitempty"`
	// Forward maps domains to the resolvers that replace the host's for the names in them.
	Forward map[string][]netip.AddrPort `json:"forward,omitempty"`
}

type file struct {
	Version int `json:"version"`
	Zone
}

// Encode returns the content of a file.
func Encode(z Zone) ([]byte, error) {
	return json.Marshal(file{formatVersion, z})
}

// Decode parses a file. It rejects other format versions.
func Decode(data []byte) (Zone, error) {
	f, err := statefile.Decode[file](Name, data, formatVersion)
	return f.Zone, err
}
