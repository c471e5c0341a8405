package certmanager

import (
	"crypto"
	"crypto/rsa"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"k8s.io/client-go/util/keyutil"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// ErrEmptyStore is returned by Current when the directory has no certificate.
var ErrEmptyStore = errors.New("there is no certificate yet")

const (
	// maxSize limits a file's size in bytes.
	maxSize = 1 << 20
	// retainedPairs is the number of pairs that stay on disk: the current pair, and the previous
	// pair, to which an operator can roll back.
	retainedPairs = 2
	// stamp is upstream's timestamp format in file names. It sorts chronologically.
	stamp = "2006-01-02-15-04-05"
)

// A Pair is a certificate with its key.
type Pair struct {
	*tls.Certificate // with Leaf set; read-only
	// Since is when the pair was stored.
	Since time.Time
}

// A Store persists a certificate and its key in the upstream kubelet's layout, so that either
// kubelet can continue from the other's directory:
//
//	NAME-2026-11-29-15-04-05.pem  a certificate, its chain and its key, in PEM
//	NAME-current.pem              a symlink to the pair in use
//	NAME.key.tmp                  the key of a pending request
//
// A crash during a change leaves the previous pair in use. Stores with different names may share a
// directory. A Store is not safe for concurrent use.
type Store struct {
	dir, name string
	pairName  *regexp.Regexp // matches the file names of pairs
}

// NewStore returns the store with the given name, such as kubelet-client, in dir, which need not
// exist yet.
func NewStore(dir, name string) *Store {
	return &Store{dir: dir, name: name, pairName: regexp.MustCompile(`^` + regexp.QuoteMeta(name) + `-\d{4}(-\d\d){5}\.pem$`)}
}

// CurrentFile returns the path of the symlink to the pair in use.
func (s *Store) CurrentFile() string { return s.path(s.name + "-current.pem") }

func (s *Store) path(file string) string { return filepath.Join(s.dir, file) }

// Current returns the pair in use, even if it has expired, or ErrEmptyStore.
func (s *Store) Current() (Pair, error) {
	file := s.CurrentFile()
	data, info, err := regularfile.ReadAll(file, maxSize)
	if errors.Is(err, fs.ErrNotExist) {
		// Upstream's kubelet removes the link before it renames the new one into place.
		file = s.path(s.name + "-updated.pem")
		data, info, err = regularfile.ReadAll(file, maxSize)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return Pair{}, fmt.Errorf("%s: %w", s.CurrentFile(), ErrEmptyStore)
	}
	if err != nil {
		return Pair{}, fmt.Errorf("read certificate: %w", err)
	}

	pair, err := tls.X509KeyPair(data, data)
	if err != nil {
		return Pair{}, fmt.Errorf("certificate with key in %s: %w", file, err)
	}
	return Pair{&pair, info.ModTime()}, nil
}

// Put stores a certificate chain and its key, both PEM, as the pair in use, and removes the pending
// key and old pairs. If only that removal fails, Put returns the pair together with the error.
func (s *Store) Put(cert, key []byte) (Pair, error) {
	data := slices.Concat(onlyCertificates(cert), key)
	if _, err := tls.X509KeyPair(data, data); err != nil {
		return Pair{}, fmt.Errorf("the certificate that was issued: %w", err)
	}
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return Pair{}, fmt.Errorf("create the certificate directory: %w", err)
	}

	file := s.name + "-" + time.Now().Format(stamp) + ".pem"
	if err := atomicfile.Write(s.path(file), data, 0o600); err != nil {
		return Pair{}, err
	}
	if err := s.link(file); err != nil {
		return Pair{}, err
	}

	pair, err := s.Current()
	if err != nil {
		return Pair{}, err
	}
	// The pair is in use now, so the remaining steps are only cleanup.
	errKey := s.DropKey()
	errOldPairs := s.removeOldPairs(file)
	return pair, errors.Join(errKey, errOldPairs)
}

// onlyCertificates drops anything that a signer wrote between the certificates.
func onlyCertificates(data []byte) []byte {
	var out []byte
	for {
		var block *pem.Block
		block, data = pem.Decode(data)
		if block == nil {
			return out
		}
		if block.Type == "CERTIFICATE" {
			out = append(out, pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})...)
		}
	}
}

// link atomically points CurrentFile at a file in the directory.
func (s *Store) link(file string) error {
	next := s.path(s.name + "-updated.pem")
	if err := atomicfile.Symlink(file, s.CurrentFile(), next); err != nil {
		return fmt.Errorf("link the current certificate: %w", err)
	}
	return atomicfile.SyncDir(s.dir)
}

// removeOldPairs removes all but the retainedPairs newest pairs. It never removes the file current.
func (s *Store) removeOldPairs(current string) error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("remove old certificates: %w", err)
	}
	var pairs []string // oldest first, without the current one
	for _, e := range entries {
		if name := e.Name(); s.pairName.MatchString(name) && name != current {
			pairs = append(pairs, name)
		}
	}
	var errs []error
	const retainedOld = retainedPairs - 1
	excess := max(0, len(pairs)-retainedOld)
	for _, name := range pairs[:excess] {
		errs = append(errs, os.Remove(s.path(name)))
	}
	return errors.Join(errs...)
}

// Clear removes the link to the pair in use. The pair's file is retained.
func (s *Store) Clear() error {
	for _, file := range []string{s.CurrentFile(), s.path(s.name + "-updated.pem")} {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("unlink the current certificate: %w", err)
		}
	}
	return nil
}

// A PendingKey is the key of a pending certificate request.
type PendingKey struct {
	crypto.Signer
	PEM []byte
}

func (s *Store) keyFile() string { return s.path(s.name + ".key.tmp") }

// Key returns the key of the pending request, or generates one. The key
// is on disk before Key returns, so that the request can be resumed after a crash.
func (s *Store) Key(algorithm keyalgorithm.Name) (PendingKey, error) {
	data, _, err := regularfile.ReadAll(s.keyFile(), maxSize)
	if err == nil {
		// A key that is corrupt, or has another algorithm, is replaced below.
		if key, err := parseKey(data); err == nil && keyalgorithm.Of(key.Public()) == algorithm {
			return key, nil
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return PendingKey{}, fmt.Errorf("read the key of a certificate request: %w", err)
	}

	key, err := generateKey(algorithm)
	if err != nil {
		return PendingKey{}, err
	}
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return PendingKey{}, fmt.Errorf("create the certificate directory: %w", err)
	}
	return key, atomicfile.Write(s.keyFile(), key.PEM, 0o600)
}

func generateKey(algorithm keyalgorithm.Name) (PendingKey, error) {
	private, err := algorithm.Generate()
	if err != nil {
		return PendingKey{}, fmt.Errorf("generate a key: %w", err)
	}
	encoded, err := keyutil.MarshalPrivateKeyToPEM(private)
	if err != nil {
		return PendingKey{}, fmt.Errorf("encode a key: %w", err)
	}
	return PendingKey{private, encoded}, nil
}

func isRSA(key PendingKey) bool {
	_, ok := key.Public().(*rsa.PublicKey)
	return ok
}

func parseKey(data []byte) (PendingKey, error) {
	private, err := keyutil.ParsePrivateKeyPEM(data)
	if err != nil {
		return PendingKey{}, err
	}
	signer, ok := private.(crypto.Signer)
	if !ok {
		return PendingKey{}, fmt.Errorf("a key of type %T cannot sign", private)
	}
	return PendingKey{signer, data}, nil
}

// DropKey removes the pending key, so that the next request gets a new one.
func (s *Store) DropKey() error {
	if err := os.Remove(s.keyFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the key of a certificate request: %w", err)
	}
	return nil
}
