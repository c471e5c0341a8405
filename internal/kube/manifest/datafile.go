package manifest

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A data file is YAML or JSON for another program. Its tree would take fifty times its size, so a large document is
// first skimmed: parsed without the entries that cannot change what is reported of a document without a type.

// skimSize is the size, in bytes, above which a document is skimmed.
const skimSize = 64 << 10

// isSignificant reports whether a key can change what is reported of a document without a type.
func isSignificant(key string) bool {
	switch strings.ToLower(strings.ToUpper(key)) { // as strings.EqualFold compares
	case "apiversion", "kind", "metadata", "name", "namespace", "spec", "data", "items", "services", SOPSField, "mac":
		return true
	default:
		return false
	}
}

// objectTree is like [chunk.tree], but may omit entries of a document that is larger than size and has no apiVersion
// or no kind.
func (c chunk) objectTree(size int) (*value, []Problem) {
	startsLine := func(key string) bool {
		return bytes.HasPrefix(c.data, []byte(key)) || bytes.Contains(c.data, []byte("\n"+key))
	}
	if len(c.data) <= size || startsLine("apiVersion:") && startsLine("kind:") {
		return c.tree()
	}

	skimmed := c
	skimmed.skim = size
	root, problems := skimmed.tree()
	if len(problems) > 0 || root.get("apiVersion") == nil || root.get("kind") == nil {
		return root, problems
	}
	return c.tree()
}

// IsForeign reports whether data is well-formed YAML or JSON for another program, such as a chart's values.
func IsForeign(data []byte) bool { return isForeign(data, skimSize) }

func isForeign(data []byte, size int) bool {
	text, err := textfile.Decode(data)
	if err != nil || len(data) > MaxFileSize {
		return false
	}
	var documents foreignDocuments
	for chunk := range split("", text) {
		// One decoder for all documents would keep all their comments.
		if err = documents.add(abridge(chunk.data, size)); err != nil {
			break
		}
	}

	// A directive or an anchor can apply beyond a separator.
	if err != nil && bytes.ContainsAny(text, "%*") {
		var abridged []byte
		for chunk := range split("", text) {
			abridged = append(abridged, abridge(chunk.data, size)...)
		}
		documents = foreignDocuments{}
		err = documents.add(abridged)
	}
	return err == nil && documents.hasCollection && !documents.hasManifest
}

// foreignDocuments is what [IsForeign] has found so far.
type foreignDocuments struct{ hasCollection, hasManifest bool }

// add reads the documents of a text.
func (f *foreignDocuments) add(text []byte) error {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for !f.hasManifest {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		for _, root := range document.Content {
			f.hasManifest = resemblesManifest(root)
			f.hasCollection = f.hasCollection || root.Kind != yaml.ScalarNode
		}
	}
	return nil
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

func isComposeService(n *yaml.Node) bool { return slices.ContainsFunc(n.Content, isImageKey) }

func isImageKey(n *yaml.Node) bool { return n.Value == "image" }
