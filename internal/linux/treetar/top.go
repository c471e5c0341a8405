package treetar

import (
	"archive/tar"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Attributes are the metadata of the top directory of a tree, in a form that JSON preserves.
type Attributes struct {
	UID      int               `json:"uid"`
	GID      int               `json:"gid"`
	Mode     int64             `json:"mode"`
	Modified time.Time         `json:"modified"`
	Records  map[string][]byte `json:"records,omitempty"` // PAX records, which contain extended attributes
}

// ReadAttributes returns the attributes of a directory.
func ReadAttributes(dir string) (Attributes, error) {
	f, err := os.Open(dir)
	if err != nil {
		return Attributes{}, err
	}
	defer f.Close()
	h, err := attributesOf(f)
	if err != nil {
		return Attributes{}, err
	}
	a := Attributes{UID: h.Uid, GID: h.Gid, Mode: h.Mode, Modified: h.ModTime.UTC(), Records: map[string][]byte{}}
	for key, value := range h.PAXRecords {
		a.Records[key] = []byte(value)
	}
	return a, nil
}

// Fill is like [Extract], but the function fill creates the content of dir, for example by running
// another program. Fill then gives dir the attributes top, and makes the content durable.
func Fill(dir string, top Attributes, fill func() error) (warnings []string, err error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	n := node{f, "."}
	// The new files must not inherit an ACL.
	if err := n.removeACLs(); err != nil {
		return nil, err
	}
	// They do inherit the SELinux label, which a [View] cannot show. A failure is reported as a loss below.
	if label, ok := top.Records[xattrPrefix+selinuxLabel]; ok {
		_ = unix.Fsetxattr(int(f.Fd()), selinuxLabel, label, 0)
	}
	if err := fill(); err != nil {
		return nil, err
	}

	h := &tar.Header{
		Typeflag:   tar.TypeDir,
		Uid:        top.UID,
		Gid:        top.GID,
		Mode:       top.Mode,
		ModTime:    top.Modified,
		PAXRecords: map[string]string{},
	}
	for key, value := range top.Records {
		h.PAXRecords[key] = string(value)
	}

	lost, err := n.restore(h, accounts{})
	if err != nil {
		return nil, err
	}
	summary := lossSummary{}
	summary.add(".", lost)
	return summary.warnings(), syncFilesystem(f)
}
