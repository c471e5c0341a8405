package nodeclient

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const pinVersion = 1

// A pinDir holds one pin file per node, named after the node. It is read at every handshake, so
// removing a file takes effect without a restart.
type pinDir string

// A pin binds a public key to one Node object. A node that registers again gets a new pin.
type pin struct {
	Version int       `json:"version"`
	NodeUID types.UID `json:"nodeUID"`
	Key     string    `json:"key"` // digest of the SubjectPublicKeyInfo
}

func pinOf(t *store.Target, c *x509.Certificate) pin {
	return pin{pinVersion, t.UID, fmt.Sprintf("sha256:%x", sha256.Sum256(c.RawSubjectPublicKeyInfo))}
}

func (d pinDir) file(node string) string { return filepath.Join(string(d), url.PathEscape(node)) }

func (d pinDir) read(node string) (pin, error) {
	return statefile.Load[pin](d.file(node), pinVersion)
}

// check fails if the node is pinned to another key, or if the pin cannot be read.
func (d pinDir) check(t *store.Target, c *x509.Certificate) error {
	pinned, err := d.read(t.Name)
	switch offered := pinOf(t, c); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return failure(v1alpha1.PinUnavailable, "%v", err)
	case pinned.NodeUID == t.UID && pinned != offered:
		return failure(v1alpha1.PinMismatch, "the kubelet's key is %s, not the one pinned in %s", offered.Key, d.file(t.Name))
	}
	return nil
}

func (d pinDir) record(t *store.Target, c *x509.Certificate) error {
	offered := pinOf(t, c)
	if pinned, err := d.read(t.Name); err == nil && pinned == offered {
		return nil
	}
	if err := statefile.Save(d.file(t.Name), offered); err != nil {
		return failure(v1alpha1.PinUnavailable, "%v", err)
	}
	return nil
}

func (d pinDir) remove(node string) error {
	if d == "" {
		return nil
	}
	if err := os.Remove(d.file(node)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
