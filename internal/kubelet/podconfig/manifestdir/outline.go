package manifestdir

import (
	"bytes"
	"iter"
	"maps"
	"regexp"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// AnyKind stands for a kind that is missing, misspelled or unreadable.
const AnyKind = "*"

// An Outline is what can be made out of a file's invalid documents.
type Outline struct {
	// Kinds is empty if nothing suggests that the file is a manifest.
	Kinds []string `json:"kinds,omitempty"`
	Names []string `json:"names,omitempty"`
	// Incomplete is set if the documents may have other names too.
	Incomplete bool `json:"incomplete,omitempty"`
}

// MayDefine reports whether an object's kind and name both appear in the outline.
func (o Outline) MayDefine(kind, name string) bool {
	return slices.Contains(o.Names, name) && (slices.Contains(o.Kinds, kind) || slices.Contains(o.Kinds, AnyKind))
}

// These match fields in YAML or JSON that does not parse, so even the colon is optional.
var (
	kindField = regexp.MustCompile(`\bkind["' \t:\[]+([A-Z]\w*)`)
	nameField = regexp.MustCompile(`\bname["' \t:\[]+([a-z0-9][a-z0-9.:-]*)`)
)

// outlineOf returns the outline of a file with problems. It searches the text only if a problem does not
// name its object.
func outlineOf(problems []manifest.Problem, data []byte) Outline {
	var o Outline
	search := false
	for _, p := range problems {
		switch {
		case p.Reason == manifest.ReasonUnsupported && p.Field == "kind" && p.Object.Name != "":
			o.Kinds = append(o.Kinds, AnyKind)
		case p.Object.Kind != "":
			o.Kinds = append(o.Kinds, p.Object.Kind)
		}
		if p.Object.Name == "" {
			search = true
		} else {
			o.Names = append(o.Names, p.Object.Name)
		}
		if p.Field == "metadata.name" || p.Reason == manifest.ReasonKustomize {
			o.Incomplete = true
		}
	}
	if search {
		o.search(data)
	}
	o.Kinds = slices.Compact(slices.Sorted(slices.Values(o.Kinds)))
	o.Names = slices.Compact(slices.Sorted(slices.Values(o.Names)))
	return o
}

func (o *Outline) search(data []byte) {
	data = textfile.DecodeVerbatim(data)
	o.Kinds = slices.AppendSeq(o.Kinds, distinctMatches(kindField, data))
	o.Names = slices.AppendSeq(o.Names, distinctMatches(nameField, data))
	if len(o.Kinds) == 0 && bytes.Contains(data, []byte("apiVersion")) {
		o.Kinds = []string{AnyKind}
	}
	if len(o.Names) == 0 {
		o.Incomplete = true
	}
}

// distinctMatches returns the texts of a pattern's group. A data file can have the same text a million times.
func distinctMatches(pattern *regexp.Regexp, data []byte) iter.Seq[string] {
	found := map[string]bool{}
	for match := pattern.FindSubmatchIndex(data); match != nil; match = pattern.FindSubmatchIndex(data) {
		found[string(data[match[2]:match[3]])] = true
		data = data[match[1]:]
	}
	return maps.Keys(found)
}
