package manifest

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Sources are the objects and patches from which kustomize has generated documents. Kustomize retains no
// positions, so the origin of a field is found by comparing the generated object with the sources.
type Sources []source

type source struct {
	file string
	root *value
}

func (s source) kind() string      { return s.root.str("kind") }
func (s source) name() string      { return s.root.get("metadata").str("name") }
func (s source) namespace() string { return s.root.get("metadata").str("namespace") }

// ParseSources returns the named objects in a file, without validating them.
func ParseSources(file string, data []byte) Sources {
	var sources Sources
	for chunk := range split(file, data) {
		root, problems := chunk.tree()
		if s := (source{file, root}); len(problems) == 0 && s.name() != "" {
			sources = append(sources, s)
		}
	}
	return sources
}

// Keys returns the kind, the namespace and the name of each source, as they are written.
func (s Sources) Keys() []Key {
	keys := make([]Key, len(s))
	for i, source := range s {
		keys[i] = Key{Kind: source.kind(), Namespace: source.namespace(), Name: source.name()}
	}
	return keys
}

// Trace sets the Origin of the problems in r, and of those that its documents will report. r is the result
// of [Parser.ParseGenerated] for data. If several sources fit equally well, the first counts.
func (s Sources) Trace(r *Result, data []byte) {
	for i, d := range r.Documents {
		r.Documents[i].sources = s.of(d.Key.object())
		r.Documents[i].traced = true
	}
	if len(r.Problems) == 0 {
		return
	}

	generated := ParseSources("", data)
	for i, p := range r.Problems {
		for _, g := range generated {
			inNamespace := g.namespace() == "" || g.namespace() == p.Object.Namespace
			if g.kind() == p.Object.Kind && g.name() == p.Object.Name && inNamespace {
				r.Problems[i].Origin = s.of(p.Object).locate(g.root, p.Field)
			}
		}
	}
}

// of returns the possible sources of an object, whose name may have gained a prefix and a suffix. The
// closest name comes first.
func (s Sources) of(object health.Object) Sources {
	var found Sources
	for _, candidate := range s {
		if candidate.kind() == object.Kind && strings.Contains(object.Name, candidate.name()) {
			found = append(found, candidate)
		}
	}
	slices.SortStableFunc(found, func(a, b source) int { return cmp.Compare(len(b.name()), len(a.name())) })
	return found
}

// locate returns where a field of a generated object is written. The result is zero if no source has the
// field with that value, which means that the kustomization itself has set it.
func (s Sources) locate(generated *value, path string) health.Position {
	for _, candidate := range s {
		if line := findLine(candidate.root, generated, pathSteps(path), candidate.root.line); line > 0 {
			return health.Position{File: candidate.file, Line: line}
		}
	}
	return health.Position{}
}

// findLine follows a path as far as generated has it, and returns the line of the same value in written,
// or 0. line is the line of written itself.
func findLine(written, generated *value, steps []string, line int) int {
	if written.shape != generated.shape || written.data != generated.data {
		return 0
	}
	if len(steps) == 0 {
		return line
	}

	if next := generated.get(steps[0]); next != nil {
		i, ok := written.index[steps[0]]
		if !ok {
			return 0
		}
		return findLine(written.fields[i].value, next, steps[1:], written.fields[i].line)
	}

	i, err := strconv.Atoi(steps[0])
	if err != nil || i < 0 || i >= len(generated.items) {
		return line // the field is missing here
	}
	next := generated.items[i]
	if name := next.str("name"); name != "" && (i >= len(written.items) || written.items[i].str("name") != name) {
		// A patch merges containers, variables and volumes by name, and changes their order.
		i = slices.IndexFunc(written.items, func(item *value) bool { return item.str("name") == name })
	}
	if i < 0 || i >= len(written.items) {
		return 0
	}
	return findLine(written.items[i], next, steps[1:], written.items[i].line)
}

// origin returns where a field of a generated document is written, or zero.
func (d Document) origin(path string) health.Position {
	if len(d.sources) == 0 {
		return health.Position{}
	}
	generated, problems := jsonTree(d.Written)
	if len(problems) > 0 {
		return health.Position{}
	}
	return d.sources.locate(generated, path)
}

// FileOf returns the file in which a field is written.
func (d Document) FileOf(path string) string { return cmp.Or(d.origin(path).File, d.File) }

// IsGenerated reports whether a kustomization itself has set a field, as its generators do, and no manifest has.
// It reports false for a restored document, whose sources are unknown.
func (d Document) IsGenerated(path string) bool { return d.traced && d.origin(path).File == "" }

// RenameFiles returns the document with other names for its file and for the files of its sources.
func (d Document) RenameFiles(rename func(string) string) Document {
	d.File = rename(d.File)
	d.sources = slices.Clone(d.sources)
	for i, s := range d.sources {
		d.sources[i].file = rename(s.file)
	}
	return d
}
