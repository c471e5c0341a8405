// Package manifest decodes Kubernetes objects from the contents of a file: multi-document YAML,
// JSON, and lists in either.
//
// Decoding is strict. An unknown, misplaced or duplicate field, a value of the wrong type, and
// every error of upstream's validation become a [Problem] that names the file, line, object, field
// and remedy. An invalid document does not affect the other documents of its file.
//
// A returned object has upstream's defaults and has passed upstream's validation. The document is
// also retained as written, because server-side apply and the UID of a static pod use that form:
// neither may change when a release adds a default.
//
// The package does no I/O. A [Parser] is immutable and safe for concurrent use.
package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// MaxFileSize is the size limit of one file, in bytes. It equals upstream's limit for static pod
// files.
const MaxFileSize = 10 << 20

// A Key identifies an object within a cluster.
type Key struct {
	Group, Kind     string
	Namespace, Name string // Namespace is empty for a cluster-scoped kind
}

// String returns "Kind namespace/name", or "Kind name" for a cluster-scoped kind.
func (k Key) String() string {
	if k.Namespace == "" {
		return k.Kind + " " + k.Name
	}
	return k.Kind + " " + k.Namespace + "/" + k.Name
}

// A Document is one valid object. Its contents are shared: copy Object or Written before modifying
// them.
type Document struct {
	File string // as passed to Parse
	Line int    // of the document's first key, starting at 1
	Key  Key
	GVK  schema.GroupVersionKind

	// Object is the typed object of the external version (a *v1.Pod and so on),
	// with upstream's defaults.
	Object runtime.Object

	// Written is the document as JSON with sorted keys and without defaults. The effective
	// namespace is filled in. The fields that only the API server sets are removed: status and, in
	// the metadata, creationTimestamp, generation, managedFields, resourceVersion, selfLink and,
	// except for a Pod, uid.
	Written json.RawMessage

	root *value // source positions; nil for a restored document
}

// Equal reports whether two documents have the same content and position.
func (d Document) Equal(o Document) bool {
	return d.File == o.File && d.Line == o.Line && d.Key == o.Key && bytes.Equal(d.Written, o.Written)
}

// Meta returns the object's metadata.
func (d Document) Meta() metav1.Object { return d.Object.(metav1.Object) }

// Problem returns a problem located at a field of the document, such as `spec.volumes[0].secret`.
// It is for checks that run after parsing.
func (d Document) Problem(reason Reason, fieldPath, message, hint string) Problem {
	f := Problem{
		File: d.File, Line: d.Line, Reason: reason,
		Kind: d.Key.Kind, Namespace: d.Key.Namespace, Name: d.Key.Name,
		Field: fieldPath, Message: message, Hint: hint,
	}
	if d.root != nil {
		f.Line, f.Column = d.root.locate(fieldPath)
	}
	return f
}

// A Result holds the documents and problems of one file.
type Result struct {
	Documents []Document // in file order
	Problems  []Problem  // in file order
	// Lists holds the kind (List, PodList) of each list in the file. It distinguishes an empty list
	// from a file of comments.
	Lists []string
}

// A Parser decodes manifest files.
type Parser struct {
	scheme *runtime.Scheme
	kinds  map[string]kind
	name   func(prefix string) string // nil if generateName is not allowed
}

// WithNameGenerator returns a parser that accepts metadata.generateName and calls name to complete
// it. It is for files that are read only once.
func (p *Parser) WithNameGenerator(name func(prefix string) string) *Parser {
	return &Parser{scheme: p.scheme, kinds: p.kinds, name: name}
}

// Parse decodes one file. The name appears in problems and selects JSON (`.json`) or YAML. An empty
// or blank file is a problem rather than an empty set, because an interrupted write leaves such a
// file.
func (p *Parser) Parse(file string, data []byte) Result {
	var r Result
	if len(data) > MaxFileSize {
		r.Problems = append(r.Problems, Problem{
			File: file, Line: 1, Reason: ReasonSyntax,
			Message: fmt.Sprintf("larger than %d MiB", MaxFileSize>>20), Hint: "split it into several files",
		})
		return r
	}
	if len(bytes.TrimSpace(data)) == 0 {
		r.Problems = append(r.Problems, Problem{
			File: file, Line: 1, Reason: ReasonSyntax,
			Message: "the file is empty", Hint: "delete the file to remove its objects",
		})
		return r
	}
	for _, chunk := range split(file, data) {
		root, problems := chunk.tree()
		if len(problems) > 0 {
			r.addProblems(file, problems)
			continue
		}
		if root == nil || root.isNull() {
			continue // only comments
		}
		p.read(&r, file, root)
	}
	return r
}

// maxFileProblems limits the problems reported for one file.
const maxFileProblems = 50

func (r *Result) addProblems(file string, problems []Problem) {
	for _, f := range problems {
		f.File = file
		switch {
		case len(r.Problems) < maxFileProblems:
			r.Problems = append(r.Problems, f)
		case len(r.Problems) == maxFileProblems:
			r.Problems = append(r.Problems, Problem{
				File: file, Line: f.Line, Reason: f.Reason,
				Message: "too many problems", Hint: "fix the ones before this line first",
			})
		}
	}
}

// read adds the object at root, or the items of the list at root, to r.
func (p *Parser) read(r *Result, file string, root *value) {
	d := decoder{parser: p, file: file}
	if items, inherit, ok := d.list(root); ok {
		r.addProblems(file, d.problems)
		r.Lists = append(r.Lists, d.key.Kind)
		for _, item := range items {
			d := decoder{parser: p, file: file, inherit: inherit}
			d.one(r, item)
		}
		return
	}
	d.one(r, root)
}

// one adds the single object at root to r.
func (d *decoder) one(r *Result, root *value) {
	if doc, ok := d.document(root); ok {
		r.Documents = append(r.Documents, doc)
		return
	}
	r.addProblems(d.file, d.problems)
}

// Restore rebuilds a document from its saved [Document.Written]. It decodes and defaults the object
// but does not validate it: the document was valid when it was saved, and a stricter release must
// not stop what is running.
func (p *Parser) Restore(file string, line int, written []byte) (Document, error) {
	root, problems := jsonTree(written)
	if len(problems) > 0 {
		return Document{}, fmt.Errorf("restore a document of %s: %s", file, problems[0].Message)
	}
	d := decoder{parser: p, file: file}
	k, ok := d.identify(root)
	if !ok {
		return Document{}, fmt.Errorf("restore a document of %s: %s", file, d.problems[0].Message)
	}
	doc := Document{File: file, Line: line, Key: d.key, GVK: k.gvk, Written: d.written(root, k)}
	obj, err := p.typed(k, doc.Written)
	if err != nil {
		return Document{}, fmt.Errorf("restore %s of %s: %w", doc.Key, file, err)
	}
	doc.Object = obj
	return doc, nil
}

// IsManifest reports whether a file with this base name is a manifest: `.yaml`, `.yml` or `.json`,
// excluding hidden files and editor or backup copies (`web.yaml~`, `web.yaml.bak`, `#web.yaml#`,
// `.web.yaml.swp`).
func IsManifest(base string) bool {
	if strings.HasPrefix(base, ".") || strings.HasPrefix(base, "#") {
		return false
	}
	dot := strings.LastIndexByte(base, '.')
	return dot > 0 && slices.Contains([]string{".yaml", ".yml", ".json"}, base[dot:])
}
