package revision

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A Revision is one version of an application.
type Revision struct {
	Number int       `json:"number"`
	Time   time.Time `json:"time"`
	Commit string    `json:"commit,omitempty"`
	// Previous is the good revision that this one has replaced. It is 0 in the records of 0.5.0.
	Previous int `json:"previous,omitempty"`

	// Documents are those of the source, so a chart is its HelmChart. The [Store] saves them as Refs.
	Documents []manifest.Document `json:"-"`
	Refs      []int               `json:"documents"`
	// Charts has the digest of each Helm release, which covers values that are in no document. It may pin a version.
	Charts map[string]string `json:"charts,omitempty"`
	Pins   Pins              `json:"pins,omitempty"`

	// Restored is set if the application returns to this version, so that Helm runs no upgrade.
	Restored bool `json:"restored,omitempty"`
	// Replaced are the objects of charts that are deleted before the revision is applied.
	Replaced []manifest.Key `json:"replaced,omitempty"`
	// Adopted are the objects that a chart takes over from the documents of the previous revision.
	Adopted []manifest.Key `json:"adopted,omitempty"`
	// Images and Needs describe the revision's pods, also those that charts render. See [Revision.Describe].
	Images []string `json:"images,omitempty"`
	Needs  []Need   `json:"needs,omitempty"`
	// LeftBehind is the data that this revision, or a recent one, has taken from a workload.
	LeftBehind []datacheck.LeftBehind `json:"leftBehind,omitempty"`

	// Outcome and Message are set in the history.
	Outcome State  `json:"outcome,omitempty"`
	Message string `json:"message,omitempty"`
}

// A Need is an object without which pods cannot start, with the keys that they require.
type Need struct {
	Object manifest.Key `json:"object"`
	Keys   []string     `json:"keys,omitempty"`
}

// Pins maps a workload, as KIND/NAMESPACE/NAME, to the digests of its images.
type Pins map[string]map[string]string

// WorkloadID returns the key of a workload in [Pins].
func WorkloadID(key manifest.Key) string { return path.Join(key.Kind, key.Namespace, key.Name) }

// Get returns the digest of an image, or "".
func (p Pins) Get(image rollout.Image) string {
	return p[WorkloadID(image.Document.Key)][image.Container.Image]
}

// Of returns the digests of a tag in all workloads, sorted.
func (p Pins) Of(tag string) []string {
	found := sets.New[string]()
	for _, digests := range p {
		found.Insert(digests[tag])
	}
	return sets.List(found.Delete(""))
}

// With returns a copy in which an image has a digest, or none if it is "". Pins are shared between
// revisions and goroutines, so they are never changed.
func (p Pins) With(image rollout.Image, digest string) Pins {
	if p.Get(image) == digest {
		return p
	}

	id := WorkloadID(image.Document.Key)
	digests := maps.Collect(maps.All(p[id]))
	digests[image.Container.Image] = digest
	if digest == "" {
		delete(digests, image.Container.Image)
	}
	pins := maps.Collect(maps.All(p))
	pins[id] = digests
	return pins
}

// Digest identifies the documents and values. Comments, formatting, order, file names and pins do not count.
func (r *Revision) Digest() string {
	var sums []string
	for _, d := range r.Documents {
		sum := d.Sum()
		sums = append(sums, hex.EncodeToString(sum[:]))
	}
	for _, digest := range r.Charts {
		unpinned, _ := helmchart.SplitPin(digest)
		sums = append(sums, unpinned)
	}
	slices.Sort(sums)

	sum := sha256.Sum256([]byte("[" + strings.Join(sums, " ") + "]"))
	return hex.EncodeToString(sum[:16])
}

// Describe sets Images and Needs from the revision's objects.
func (r *Revision) Describe(objects []manifest.Document) {
	images := sets.New[string]()
	for _, d := range objects {
		for _, image := range rollout.ImagesOf(d) {
			images.Insert(strings.TrimSuffix(image.Container.Image+"@"+r.Pins.Get(image), "@"))
		}
	}
	r.Images = sets.List(images)

	r.Needs = nil
	for object, keys := range rollout.NeedsOf(objects) {
		r.Needs = append(r.Needs, Need{Object: object, Keys: keys})
	}
	slices.SortFunc(r.Needs, func(a, b Need) int { return cmp.Compare(a.Object.String(), b.Object.String()) })
}

// unparsed returns a copy for the history.
func (r *Revision) unparsed() *Revision {
	entry := *r
	entry.Needs = nil
	entry.LeftBehind = nil
	entry.Documents = make([]manifest.Document, len(r.Documents))
	for i, d := range r.Documents {
		entry.Documents[i] = d.Unparsed()
	}
	return &entry
}

// Parsed returns a copy whose documents have their objects.
func (r *Revision) Parsed(parser *manifest.Parser) (*Revision, error) {
	parsed := *r
	parsed.Documents = make([]manifest.Document, len(r.Documents))
	for i, d := range r.Documents {
		var err error
		if parsed.Documents[i], err = parser.Restore(d.File, d.Line, d.Written); err != nil {
			return nil, fmt.Errorf("revision %d: %w", r.Number, err)
		}
	}
	return &parsed, nil
}
