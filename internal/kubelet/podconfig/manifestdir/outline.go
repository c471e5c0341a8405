package manifestdir

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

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
	if text, err := textfile.Decode(data); err == nil {
		data = text
	}
	for _, match := range kindField.FindAllSubmatch(data, -1) {
		o.Kinds = append(o.Kinds, string(match[1]))
	}
	for _, match := range nameField.FindAllSubmatch(data, -1) {
		o.Names = append(o.Names, string(match[1]))
	}
	if len(o.Kinds) == 0 && bytes.Contains(data, []byte("apiVersion")) {
		o.Kinds = []string{AnyKind}
	}
	if len(o.Names) == 0 {
		o.Incomplete = true
	}
}

// isForeign reports whether data is well-formed YAML or JSON for another program, such as a chart's values.
func isForeign(data []byte) bool {
	text, err := textfile.Decode(data)
	if err != nil || len(data) > manifest.MaxFileSize {
		return false
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	found := false
	for {
		var document yaml.Node
		if err := decoder.Decode(&document); err != nil {
			return found && errors.Is(err, io.EOF)
		}
		for _, root := range document.Content {
			if resemblesManifest(root) {
				return false
			}
			found = found || root.Kind != yaml.ScalarNode
		}
	}
}

// resemblesManifest reports whether a document was probably meant for the node. One well-known key among
// others does not show that: Chart.yaml has an apiVersion, and values may have a kind.
func resemblesManifest(n *yaml.Node) bool {
	if n.Kind == yaml.SequenceNode {
		return slices.ContainsFunc(n.Content, resemblesManifest)
	}
	known := 0
	for pair := range slices.Chunk(n.Content, 2) {
		switch strings.ToLower(pair[0].Value) {
		case "apiversion", "kind", "metadata", "spec", "data", "items":
			known++
		case "services":
			if slices.ContainsFunc(pair[1].Content, isComposeService) {
				return true // the parser explains how to convert the file
			}
		}
	}
	return known > 1 || known == 1 && len(n.Content) == 2
}

func isComposeService(n *yaml.Node) bool {
	return slices.ContainsFunc(n.Content, func(key *yaml.Node) bool { return key.Value == "image" })
}
