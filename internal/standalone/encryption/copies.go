package encryption

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// A Kind is a kind of place in which a node has Secrets.
type Kind string

// The kinds. The node itself rewrites StoreFiles and State.
const (
	StoreFiles Kind = "store"
	State      Kind = "state"    // the saved manifests
	Snapshot   Kind = "snapshot" // see package backup
	Replaced   Kind = "replaced" // what a restore moved aside
	Manifest   Kind = "manifest" // a file of the user's
)

// A Copy is a file or directory that can contain Secrets. Its JSON keys are a public interface.
type Copy struct {
	Path string `json:"path"`
	Kind Kind   `json:"kind"`
	Content
	// Error says why the content is unknown.
	Error string `json:"error,omitempty"`
}

// Copies returns every copy of the node's Secrets on this host, except backups, whose location is
// unknown. The node may be running.
func Copies(in *instance.Instance) ([]Copy, error) {
	others, err := otherCopies(in)
	return append(LiveCopies(in), others...), err
}

// LiveCopies returns the copies that the node rewrites.
func LiveCopies(in *instance.Instance) []Copy {
	return []Copy{dirCopy(in.Path("etcd"), StoreFiles), dirCopy(stateDir(in), State)}
}

func dirCopy(dir string, kind Kind) Copy {
	content, err := scanDir(dir)
	c := Copy{Path: dir, Kind: kind, Content: content}
	if err != nil {
		c.Error = err.Error()
	}
	return c
}

func otherCopies(in *instance.Instance) ([]Copy, error) {
	var copies []Copy
	snapshots, errSnapshots := nodesnapshot.List(in)
	for _, s := range snapshots {
		copies = append(copies, snapshotCopy(s))
	}
	replaced, errReplaced := in.ReplacedDirs()
	for _, dir := range replaced {
		copies = append(copies, dirCopy(dir, Replaced))
	}
	copies = append(copies, manifestCopies(in)...)
	return copies, errors.Join(errSnapshots, errReplaced)
}

// snapshotCopy describes a snapshot. Any unencrypted snapshot counts as plaintext: it contains the
// manifest directory, and the CA's key, which opens the API. The store in an encrypted snapshot needs a
// second key if the snapshot was written during a rotation.
func snapshotCopy(s nodesnapshot.Snapshot) Copy {
	c := Copy{Path: s.Path, Kind: Snapshot}
	if missing, ok := errors.AsType[*keyring.MissingKeyError](s.Err); ok {
		c.addKeys(missing.ID)
		return c
	}
	if s.Err != nil {
		c.Error = s.Err.Error()
	}
	if s.Key != "" {
		c.addKeys(s.Key)
	}
	c.Plaintext = s.Key == "" && s.Err == nil
	for _, id := range s.EncryptionKeys {
		c.addKeys(keyring.ID(id))
	}
	return c
}

// manifestCopies returns the files of the manifest directory that define Secrets.
func manifestCopies(in *instance.Instance) (copies []Copy) {
	// Without these files the node has applied no manifest.
	data, _ := os.ReadFile(in.ManifestState())
	last, _ := nodeconfig.LoadSaved(in)
	for _, file := range keyring.SecretSources(data) {
		if manifestdir.InRevision(file) {
			continue // the file is not on this host
		}
		if !filepath.IsAbs(file) {
			file = filepath.Join(last.ManifestDir, file)
		}
		if text, _ := os.ReadFile(file); bytes.Contains(text, []byte(manifest.CiphertextPrefix)) {
			continue // SOPS has encrypted it
		}
		copies = append(copies, Copy{Path: file, Kind: Manifest, Content: Content{Plaintext: true}})
	}
	return copies
}
