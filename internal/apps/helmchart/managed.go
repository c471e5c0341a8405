package helmchart

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const managedVersion = 1

// managedFile is the content of [Config.StateFile].
type managedFile struct {
	Version  int      `json:"version"`
	Releases []string `json:"releases"`
}

// managedReleases names the releases that have a document, or have had one and are not removed yet. The node
// removes no other release, whatever its labels say, and only administrators may change these. It is safe for concurrent use.
type managedReleases struct {
	path string

	mu sync.Mutex // guards the fields below
	// names has the releases as NAMESPACE/NAME, and saved those in the file.
	names, saved sets.Set[string]
}

func newManagedReleases(path string) *managedReleases {
	return &managedReleases{path: path, names: sets.New[string]()}
}

// load adds the releases in the file, if there is one.
func (m *managedReleases) load() error {
	file, err := statefile.Load[managedFile](m.path, managedVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.names.Insert(file.Releases...)
	m.saved = sets.New(file.Releases...)
	return nil
}

func (m *managedReleases) add(release string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.names.Insert(release)
}

func (m *managedReleases) has(release types.NamespacedName) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.names.Has(release.String())
}

func (m *managedReleases) forget(release types.NamespacedName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.names.Delete(release.String())
}

// save forgets the releases that are not among the tracked ones, and writes the file if it has changed.
func (m *managedReleases) save(tracked map[types.NamespacedName]*releaseState) error {
	existing := sets.New[string]()
	for release := range tracked {
		existing.Insert(release.String())
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.names = m.names.Intersection(existing)
	if m.names.Equal(m.saved) {
		return nil
	}
	if err := statefile.Save(m.path, managedFile{Version: managedVersion, Releases: sets.List(m.names)}); err != nil {
		return fmt.Errorf("record the managed releases: %w", err)
	}
	m.saved = m.names.Clone()
	return nil
}

// Manages reports whether a release has a document, or has had one and is still to be removed. It is true before
// the first Helm command for the document changes the release. It is safe for concurrent use.
func (c *Controller) Manages(release types.NamespacedName) bool { return c.managed.has(release) }

// Remember adds a release, as NAMESPACE/NAME, that the caller knows to have had a document. It must be called
// before the first Update, and is safe for concurrent use.
func (c *Controller) Remember(release string) { c.managed.add(release) }
