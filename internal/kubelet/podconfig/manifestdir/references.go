package manifestdir

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// When kustomize renames an object or moves it to another namespace, it rewrites the references to that object in
// the whole build. This file finds out whether that could affect one part because of another. In doubt it could.

// names are what the objects of a part are called, and what they may refer to.
type names struct {
	keys     []manifest.Key
	renamed  []renaming
	mentions sets.Set[mention]
	// opaque is set if the part may affect the others in a way that the other fields do not show.
	opaque bool
}

// anyNamespace stands for all namespaces.
const anyNamespace = ""

// A mention is a string in an object, with the namespace in which it may name another object.
type mention struct{ namespace, name string }

// A renaming is a change of an object's name or namespace. Each name in between contains from, and is part of to.
type renaming struct{ namespace, from, to string }

// collectNames returns the names of a successful attempt that has been parsed.
func (a *attempt) collectNames() names {
	n := names{mentions: sets.New[mention]()}
	written := a.sourcesFor(a.name).Keys()
	renames := false
	for _, l := range a.layers {
		written = append(written, l.generated...)
		renames = renames || l.renames
		n.opaque = n.opaque || l.global
	}

	scopes := sets.New[string]()
	for _, f := range a.files {
		for _, d := range f.documents {
			n.keys = append(n.keys, d.Key)
			n.opaque = n.opaque || !slices.ContainsFunc(written, func(w manifest.Key) bool { return mayBecome(w, d.Key) })
			if d.Key.Kind != "Namespace" { // it refers to nothing
				var content any
				_ = json.Unmarshal(d.Written, &content) // the parser has encoded it
				n.mention(content, scopeOf(d.Key))
				scopes.Insert(scopeOf(d.Key))
			}
		}
	}

	for _, w := range written {
		n.renamed = append(n.renamed, renamingsOf(w, n.keys, renames)...)
	}
	// The references that the part has rewritten itself are no longer in its objects.
	for _, r := range n.renamed {
		for scope := range scopes {
			n.mention(r.from, scope)
		}
	}
	return n
}

// scopeOf returns the namespace of the objects to which an object can refer.
func scopeOf(key manifest.Key) string {
	if key.Kind == "RoleBinding" {
		return anyNamespace
	}
	return key.Namespace
}

func mayBecome(written, built manifest.Key) bool {
	return written.Kind == built.Kind && strings.Contains(built.Name, written.Name)
}

// renamingsOf returns what may have become of an object or a patch, as it is written. renames is set if a layer
// sets a namespace, a prefix or a suffix.
func renamingsOf(written manifest.Key, built []manifest.Key, renames bool) []renaming {
	if !slices.ContainsFunc(built, func(key manifest.Key) bool { return mayBecome(written, key) }) {
		return []renaming{{anyNamespace, written.Name, written.Name}}
	}
	var found []renaming
	for _, key := range built {
		keepsNamespace := key.Namespace == "" || !renames && key.Namespace == cmp.Or(written.Namespace, manifest.DefaultNamespace)
		switch {
		case !mayBecome(written, key):
		case key.Name != written.Name || !keepsNamespace:
			found = append(found, renaming{key.Namespace, written.Name, key.Name})
		case !renames:
			return nil // it is unchanged, and the other names only resemble its own
		}
	}
	return found
}

// mention adds the strings in a JSON value.
func (n names) mention(value any, scope string) {
	switch value := value.(type) {
	case map[string]any:
		n.mention(slices.Collect(maps.Values(value)), scope)
	case []any:
		for _, item := range value {
			n.mention(item, scope)
		}
	case string:
		if len(value) <= validation.DNS1123SubdomainMaxLength && !strings.Contains(value, " ") {
			n.mentions.Insert(mention{scope, value})
		}
	}
}

// independent reports whether parts have the same objects alone as together.
func independent(parts []names) bool {
	keys := sets.New[manifest.Key]()
	// renamers has, for each name that an object has had, the parts and the namespaces of such objects.
	type renamer struct {
		part      int
		namespace string
	}
	renamers := map[string][]renamer{}
	for i, p := range parts {
		if p.opaque || keys.HasAny(p.keys...) {
			return false
		}
		keys.Insert(p.keys...)
		for _, r := range p.renamed {
			for _, name := range r.names() {
				renamers[name] = append(renamers[name], renamer{i, r.namespace})
			}
		}
	}

	for i, p := range parts {
		for m := range p.mentions {
			if slices.ContainsFunc(renamers[m.name], func(r renamer) bool {
				return r.part != i && (r.namespace == anyNamespace || m.namespace == anyNamespace || m.namespace == r.namespace)
			}) {
				return false
			}
		}
	}
	return true
}

// names returns all names that the object may have had.
func (r renaming) names() []string {
	var all []string
	for start := range strings.LastIndex(r.to, r.from) + 1 {
		for end := start + strings.Index(r.to[start:], r.from) + len(r.from); end <= len(r.to); end++ {
			all = append(all, r.to[start:end])
		}
	}
	return all
}
