// Package certfile loads certificates from files that another process maintains, and reloads them
// when they change. Each access checks the files. If they are invalid, partly written or missing,
// the last valid content is retained and Err reports the problem.
//
// The package starts no goroutines. All methods are safe for concurrent use.
package certfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// maxSize limits a certificate file, in bytes. It exceeds the bundle of all public CAs.
const maxSize = 4 << 20

// ctimeGranularity is how long after a write another write may leave the ctime unchanged.
const ctimeGranularity = 2 * time.Second

// A Pair is a certificate chain and its key, loaded from two PEM files.
type Pair struct{ files files[*tls.Certificate] }

// NewPair returns a Pair for two files, which need not exist yet. onReload, if not nil, is called
// with nil when a new pair is loaded, and with the error when loading fails in a new way. Calls are
// serialized.
func NewPair(certFile, keyFile string, onReload func(error)) *Pair {
	parse := func(content [][]byte) (*tls.Certificate, error) {
		pair, err := tls.X509KeyPair(credentialfile.Clean(content[0]), credentialfile.Clean(content[1]))
		if err != nil {
			return nil, fmt.Errorf("certificate %s with key %s: %w", certFile, keyFile, err)
		}
		return &pair, nil
	}
	return &Pair{files[*tls.Certificate]{
		names:            []string{certFile, keyFile},
		ctimeGranularity: ctimeGranularity,
		parse:            parse,
		onReload:         onReload,
	}}
}

// Certificate returns the latest valid pair, or nil if none was ever loaded. The caller must not
// modify it.
func (p *Pair) Certificate() *tls.Certificate {
	pair, _ := p.files.get()
	return pair
}

// Err returns the error that prevents loading the files' current content, if any.
func (p *Pair) Err() error {
	_, err := p.files.get()
	return err
}

// A Pool is a set of CA certificates loaded from one PEM file.
type Pool struct{ files files[*x509.CertPool] }

// NewPool returns a Pool for a file, which need not exist yet. The PEM certificates in more are
// always included. onReload is as in NewPair.
func NewPool(file string, more []byte, onReload func(error)) *Pool {
	always := x509.NewCertPool()
	always.AppendCertsFromPEM(more)
	parse := func(content [][]byte) (*x509.CertPool, error) {
		pool := always.Clone()
		if !pool.AppendCertsFromPEM(credentialfile.Clean(content[0])) {
			return nil, fmt.Errorf("CA file %s contains no PEM certificate", file)
		}
		return pool, nil
	}
	return &Pool{files[*x509.CertPool]{
		names:            []string{file},
		ctimeGranularity: ctimeGranularity,
		parse:            parse,
		onReload:         onReload,
		last:             always,
	}}
}

// CertPool returns the latest valid set. The caller must not modify it.
func (p *Pool) CertPool() *x509.CertPool {
	pool, _ := p.files.get()
	return pool
}

// Err returns the error that prevents loading the file's current content, if any.
func (p *Pool) Err() error {
	_, err := p.files.get()
	return err
}

// files caches a T that is parsed from a set of files.
type files[T any] struct {
	names            []string
	ctimeGranularity time.Duration
	parse            func(content [][]byte) (T, error)
	onReload         func(error)

	mu      sync.Mutex
	last    T        // the latest valid value
	content [][]byte // the source of last; nil if there is none
	err     error
	stamps  []stamp // the stamps of the files at the last read
}

// A stamp detects changes to a file without reading it. A missing file has the zero stamp.
type stamp struct {
	inode   uint64
	size    int64
	changed time.Time
	// fresh is set if the last write is so recent that another write may leave the stamp unchanged.
	fresh bool
}

func stampOf(name string, ctimeGranularity time.Duration) stamp {
	var s unix.Stat_t
	if unix.Stat(name, &s) != nil {
		return stamp{}
	}
	changed := time.Unix(s.Ctim.Unix())
	return stamp{inode: s.Ino, size: s.Size, changed: changed, fresh: time.Since(changed).Abs() < ctimeGranularity}
}

// get reloads the files if necessary. It returns the latest valid value, and the current error.
func (f *files[T]) get() (T, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	stamps := make([]stamp, len(f.names))
	for i, name := range f.names {
		stamps[i] = stampOf(name, f.ctimeGranularity)
	}
	fresh := slices.ContainsFunc(stamps, func(s stamp) bool { return s.fresh })
	// Retry after an error: a file may have become readable without changing.
	isLoaded := f.err == nil && f.content != nil
	mayHaveChanged := fresh || !slices.Equal(stamps, f.stamps)
	if !isLoaded || mayHaveChanged {
		f.stamps = stamps
		f.reloadLocked()
	}
	return f.last, f.err
}

// reloadLocked reads the files and applies their content if it is new and valid.
func (f *files[T]) reloadLocked() {
	content, err := f.read()
	isLoaded := f.err == nil && f.content != nil
	if err == nil && isLoaded && slices.EqualFunc(content, f.content, bytes.Equal) {
		return
	}

	next := f.last
	if err == nil {
		next, err = f.parse(content)
	}

	repeatsError := err != nil && f.err != nil && f.err.Error() == err.Error()
	f.err = err
	if err == nil {
		f.last = next
		f.content = content
	}

	if !repeatsError && f.onReload != nil {
		f.onReload(err)
	}
}

func (f *files[T]) read() ([][]byte, error) {
	content := make([][]byte, len(f.names))
	var errs []error
	for i, name := range f.names {
		data, _, err := regularfile.ReadAll(name, maxSize)
		content[i] = data
		errs = append(errs, err)
	}
	return content, errors.Join(errs...)
}
