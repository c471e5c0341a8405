// Package migrate converts what earlier releases have stored, so that the other packages know one format.
//
//	stored data                       releases     converted by
//	a CA that expires, an ECDSA key   up to 0.2.0  [Files], before the API starts
//	Helm's output in the log          up to 0.7.0  [Files]
//	Helm's output in the API          up to 0.7.0  [API], before the manifests are read
//	state/applications.json           up to 0.7.0  [Applications], where the file is decoded
//	history/problems.json             up to 0.7.0  [ProblemMessage], where the file is decoded
//	symlinks that backups followed    up to 0.10.0 [LinkHistory], when a backup or a restore meets such a link
//
// Every migration follows these rules:
//
//   - A start needs no successful write. So a failed migration is logged and repeated, and the state files are
//     converted in memory. Their owners save them when they can.
//   - A restore brings old files back. So each file shows its own age, or has a marker that shares its fate.
//   - A migration raises no format version, because a failed upgrade puts the previous release back.
//   - Commands read the files of a stopped node, so they cannot rely on a start having converted them.
package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// A Node is the node whose data is converted. The caller holds its lock.
type Node struct {
	*instance.Instance
	// IsNew is set at the node's first start, when nothing is stored yet.
	IsNew bool
}

// Files converts the certificates, the keys and the log. The node can start even after an error.
func Files(n Node) error {
	var errs []error
	if err := renewCA(n.Path("pki")); err != nil {
		errs = append(errs, fmt.Errorf("renew the CA certificate: %w", err))
	}
	if err := replaceTokenKey(n.Path("pki")); err != nil {
		errs = append(errs, fmt.Errorf("replace the token key: %w", err))
	}

	// The marker is next to the log, because a restore replaces neither.
	err := n.once(n.Path("logs", ".helm-errors-removed"), func() error {
		log := n.Path("logs", "holdfast.log")
		return errors.Join(overwriteLines(log), overwriteLines(log+".1"))
	})
	if err != nil {
		errs = append(errs, fmt.Errorf("remove Helm's errors from the log: %w", err))
	}
	return errors.Join(errs...)
}

// once runs a step unless its marker file exists, and then creates the marker. A new node gets only the marker.
func (n Node) once(marker string, step func() error) error {
	if _, err := os.Lstat(marker); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !n.IsNew {
		if err := step(); err != nil {
			return err
		}
	}
	return os.WriteFile(marker, nil, 0o600)
}
