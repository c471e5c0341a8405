// Package manifest decodes Kubernetes objects from the contents of a file: multi-document YAML,
// JSON, and lists in either.
//
// Decoding is strict. An unknown, misplaced or duplicate field, a value of the wrong type, and
// every error of upstream's validation become a [Problem] that names the file, line, object, field
// and remedy. An invalid document does not affect the other documents of its file. A cluster's
// node uses [Parser.Lenient].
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

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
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
	File string // the name that was passed to Parse
	Line int    // the line of the document's first key, starting at 1
	Key  Key
	GVK  schema.GroupVersionKind

	// Object is the typed object of the external version, such as a *v1.Pod, with
	// upstream's defaults. For a custom resource it is an *unstructured.Unstructured,
	// and the namespace here and in Key is as written, because the scope is unknown.
	// The values of a Secret are placeholders if [Document.IsEncrypted].
	Object runtime.Object

	// Written is the document as JSON with sorted keys and without defaults. The effective
	// namespace is filled in. The fields that only the API server sets are removed: status and, in
	// the metadata, creationTimestamp, generation, managedFields, resourceVersion, selfLink and,
	// except for a Pod, uid.
	Written json.RawMessage

	positions *position // nil for a restored or generated document
	root      *value    // kept only for [Document.Decode], [Document.AsDecoded] and findOriginals
	sources   Sources   // the objects from which a generated document may come
	traced    bool      // sources is complete; see Sources.Trace
	original  []byte    // see EncryptedFile
	ignored   []Problem // see Ignored
	sum       *textSum  // see Sum; may be nil
}

// Equal reports whether two documents have the same content and position.
func (d Document) Equal(o Document) bool {
	return d.File == o.File && d.Line == o.Line && d.Key == o.Key && bytes.Equal(d.Written, o.Written) && len(d.ignored) == len(o.ignored)
}

// Meta returns the object's metadata.
func (d Document) Meta() metav1.Object { return d.Object.(metav1.Object) }

// AsDecoded returns, for a document of a lenient parser, the JSON that the upstream kubelet decodes. That includes the
// fields that Written omits. For a restored document it returns Written.
func (d Document) AsDecoded() json.RawMessage {
	if d.root == nil || d.root.json == nil {
		return d.Written
	}
	return d.root.json
}

// Problem returns a problem located at a field of the document, such as `spec.volumes[0].secret`.
// It is for checks that run after parsing.
func (d Document) Problem(reason Reason, fieldPath, message string, hint shellword.Remedy) Problem {
	problem := Problem{
		File: d.File, Line: d.Line, Reason: reason,
		Object: d.Key.object(),
		Field:  fieldPath, Message: message, Hint: hint,
	}
	if d.positions != nil {
		problem.Line, problem.Column = d.positions.locate(fieldPath)
	}
	problem.Origin = d.origin(fieldPath)
	return problem
}

// Duplicate returns the problem of d defining the same object as first.
func (d Document) Duplicate(first Document) Problem {
	hint := shellword.Remedyf("rename or delete one of the two")
	if d.Key.Namespace != "" && d.Key.Namespace == first.Key.Namespace {
		hint += ", or give each its own namespace"
	}
	return d.Problem(ReasonDuplicate, "metadata.name",
		fmt.Sprintf("duplicate %s name: %s:%d already defines it", d.Key.Kind, first.File, first.Line), hint)
}

// A Result contains the documents and problems of one file.
type Result struct {
	Documents []Document // in file order
	Problems  []Problem  // in file order
	// Lists contains the kind (List, PodList) of each list in the file. It distinguishes an empty list
	// from a file of comments.
	Lists []string
}

// A Parser decodes manifest files.
type Parser struct {
	// coreKinds are the kinds of [New].
	coreKinds []Kind
	// extraKinds are the kinds of [Parser.WithAllKinds]. If it is nil, the parser also rejects custom
	// resources and encrypted Secrets.
	extraKinds []Kind
	// generateName completes metadata.generateName. It is nil if that field is not allowed.
	generateName func(prefix string) string
	// lenient is set by [Parser.Lenient].
	lenient bool
}

// WithNameGenerator returns a parser that accepts metadata.generateName and calls name to complete
// it. It is for files that are read only once.
func (p *Parser) WithNameGenerator(name func(prefix string) string) *Parser {
	naming := *p
	naming.generateName = name
	return &naming
}

// Parse decodes one file. The name appears in problems and selects JSON (`.json`) or YAML. An empty
// or blank file is a problem rather than an empty set, because an interrupted write leaves such a
// file.
//
// As with kubectl, a missing final newline is added, which ends a block scalar (`key: |`) like any other. A lenient
// parser adds none, as the upstream kubelet.
func (p *Parser) Parse(file string, data []byte) Result { return p.parse(file, data, !p.lenient) }

// ParseResponse is like [Parser.Parse] for the body of a URL, to which no newline is added.
func (p *Parser) ParseResponse(name string, body []byte) Result { return p.parse(name, body, false) }

func (p *Parser) parse(file string, data []byte, addNewline bool) Result {
	var r Result
	if len(data) > MaxFileSize {
		r.Problems = append(r.Problems, Problem{
			File: file, Line: 1, Reason: ReasonSyntax,
			Message: fmt.Sprintf("larger than %d MiB", MaxFileSize>>20), Hint: "split it into several files",
		})
		return r
	}
	data, err := textfile.Decode(data)
	if err != nil {
		r.addProblems(file, []Problem{textProblem(err, 0)})
		return r
	}
	if len(bytes.TrimSpace(data)) == 0 {
		r.Problems = append(r.Problems, Problem{
			File: file, Line: 1, Reason: ReasonSyntax,
			Message: "the file is empty", Hint: "delete the file to remove its objects",
		})
		return r
	}
	if isLargeDataFile(data) {
		r.Problems = append(r.Problems, Problem{
			File: file, Line: 1, Reason: ReasonUnsupported, Message: "not a manifest", Hint: typeHint,
		})
		return r
	}

	format, tree := file, chunk.tree
	if p.lenient {
		format, tree = "", chunk.upstreamTree
	}
	for chunk := range split(format, data) {
		if addNewline && !chunk.isJSON && !bytes.HasSuffix(chunk.data, []byte("\n")) {
			chunk.data = slices.Concat(chunk.data, []byte("\n"))
		}
		var chunkResult Result
		root, problems := tree(chunk)
		switch {
		case len(problems) > 0:
			chunkResult.Problems = problems
		case root != nil && !root.isNull(): // the chunk has more than comments
			for _, object := range splitEncrypted(root) {
				p.read(&chunkResult, file, object)
			}
		}
		r.Documents = append(r.Documents, chunkResult.Documents...)
		r.Lists = append(r.Lists, chunkResult.Lists...)
		r.addProblems(file, chunk.explain(chunkResult.Problems))
	}
	r.findOriginals(data)
	return r
}

// ParseGenerated decodes YAML that a tool generated from a file. Positions in it
// mean nothing to the user, so every document and problem is placed at line 1; see [Sources.Trace].
// inputs are the files that the tool has read, or at least those with ciphertext.
func (p *Parser) ParseGenerated(file string, data []byte, inputs ...[]byte) Result {
	if len(data) == 0 {
		return Result{}
	}
	r := p.Parse("", data)
	var valid []Document
	for _, d := range r.Documents {
		problems := checkGeneratedSecret(d)
		if len(problems) == 0 {
			valid = append(valid, d)
		}
		r.Problems = append(r.Problems, problems...)
	}
	r.Documents = valid
	r.findOriginals(inputs...)

	for i := range r.Documents {
		d := &r.Documents[i]
		d.File = file
		d.Line = 1
		d.positions, d.root = nil, nil
	}
	for i := range r.Problems {
		problem := &r.Problems[i]
		problem.File = file
		problem.Line = 1
		problem.Column = 0
	}
	return r
}

// CheckSyntax returns the syntax errors and duplicate keys of a YAML or JSON file with any content. The
// problems quote no value.
func CheckSyntax(file string, data []byte) []Problem {
	var r Result
	text, err := textfile.Decode(data)
	if err != nil {
		r.addProblems(file, []Problem{textProblem(err, 0)})
	}
	for chunk := range split(file, text) {
		root, problems := chunk.tree()
		d := decoder{problems: problems, confidential: true}
		if root != nil {
			d.allDuplicates(root, "")
		}
		r.addProblems(file, chunk.explain(d.problems))
	}
	return r.Problems
}

// maxFileProblems limits the problems reported for one file.
const maxFileProblems = 50

func (r *Result) addProblems(file string, problems []Problem) {
	for _, problem := range problems {
		problem.File = file
		switch {
		case len(r.Problems) < maxFileProblems:
			r.Problems = append(r.Problems, problem)
		case len(r.Problems) == maxFileProblems:
			r.Problems = append(r.Problems, Problem{
				File: file, Line: problem.Line, Reason: problem.Reason,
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
		for i, item := range items {
			items[i] = nil // A long list is not in memory both as values and as objects.
			itemDecoder := decoder{parser: p, file: file, inherit: inherit, ignored: d.ignored}
			itemDecoder.readObject(r, item)
			d.ignored = nil // the first item carries the list's warnings
		}
		return
	}
	d.readObject(r, root)
}

// readObject adds the single object at root to r.
func (d *decoder) readObject(r *Result, root *value) {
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
	doc := Document{File: file, Line: line, Key: d.key, GVK: k.GVK, Written: d.written(root, k)}
	doc.sum = sumOf(doc.Written)
	plain := doc.Written
	if doc.IsEncrypted() {
		plain = d.written(withPlaceholders(root), k)
	}
	obj, err := decodeWithDefaults(k, plain)
	if err != nil {
		return Document{}, fmt.Errorf("restore %s of %s: %w", doc.Key, file, err)
	}
	doc.Object = obj

	if p.lenient && !k.isCustom() {
		d.check(root, k.Scheme.AllKnownTypes()[k.GVK])
		for _, problem := range d.ignored {
			problem.Line, problem.Column = line, 0
			doc.ignored = append(doc.ignored, problem)
		}
	}
	return doc, nil
}

// Rewrite returns a document with the content of obj, and the positions of d. It does not validate obj.
func (p *Parser) Rewrite(d Document, obj runtime.Object) (Document, error) {
	written, err := json.Marshal(obj)
	if err != nil {
		return Document{}, err
	}
	restored, err := p.Restore(d.File, d.Line, written)
	d.Object, d.Written, d.sum = restored.Object, restored.Written, restored.sum
	return d, err
}

// IsManifest reports whether a file with this base name is a manifest: `.yaml`,
// `.yml` or `.json` in any case, excluding hidden files and editor or backup copies
// (`web.yaml~`, `web.yaml.bak`, `#web.yaml#`, `.web.yaml.swp`).
func IsManifest(base string) bool {
	if strings.HasPrefix(base, ".") || strings.HasPrefix(base, "#") {
		return false
	}
	dot := strings.LastIndexByte(base, '.')
	if dot <= 0 {
		return false
	}
	extension := strings.ToLower(base[dot:])
	return slices.Contains([]string{".yaml", ".yml", ".json"}, extension)
}

// An Edit is a change to the content of a document.
type Edit struct{ Old, New Document }
