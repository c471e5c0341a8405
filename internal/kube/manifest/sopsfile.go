package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// SOPSListItem is a member of SOPSField that marks an item of a list. SOPS authenticates each value together
// with its path, which for such an object begins with "items".
const SOPSListItem = "holdfast_list_item"

// splitEncrypted returns the objects in a document. SOPS adds SOPSField to every document of a file, even an
// empty one, and to a list instead of its items. In the result, exactly the objects that need the field have it.
func splitEncrypted(root *value) []*value {
	metadata := root.get(SOPSField)
	if !ciphertext.MatchString(metadata.str("mac")) {
		return []*value{root}
	}
	content := root.without(SOPSField)
	items := root.get("items")
	switch {
	case len(content.fields) == 0:
		return nil
	case !needsSOPSField(content):
		return []*value{content}
	case !strings.HasSuffix(root.str("kind"), "List") || root.str("apiVersion") != "v1" || items == nil || items.shape != sequence:
		return []*value{root}
	}

	metadata = metadata.without(SOPSListItem)
	metadata.add(member{name: SOPSListItem, value: &value{data: true}})
	objects := slices.Clone(items.items)
	for i, item := range objects {
		if item.shape == mapping && needsSOPSField(item) {
			objects[i] = item.without(SOPSField)
			objects[i].add(member{SOPSField, item.line, item.col, metadata})
		}
	}
	return objects
}

// needsSOPSField is also true of a Secret without ciphertext, whose last value may have been deleted.
func needsSOPSField(object *value) bool {
	return object.str("kind") == "Secret" || hasCiphertext(object)
}

// without returns a copy of a mapping that lacks a key.
func (v *value) without(name string) *value {
	rest := &value{shape: mapping, line: v.line, col: v.col}
	for _, m := range slices.Concat(v.fields, v.repeated) {
		if m.name != name {
			rest.add(m)
		}
	}
	return rest
}

// FlattenEncrypted returns a manifest file with one object in each document, for a tool that would drop the
// SOPSField of a list, or reject a document that has nothing else. Any other file is returned unchanged.
func FlattenEncrypted(file string, text []byte) []byte {
	if !bytes.Contains(text, []byte(CiphertextPrefix)) {
		return text
	}
	var flat []byte
	changed := false
	for chunk := range split(file, textfile.DecodeVerbatim(text)) {
		root, problems := chunk.tree()
		if len(problems) > 0 {
			return text
		}
		if root == nil || root.isNull() {
			continue
		}
		objects := splitEncrypted(root)
		changed = changed || !slices.Equal(objects, []*value{root})
		for _, object := range objects {
			encoded, _ := json.Marshal(object.generic()) // the tree contains only JSON values
			flat = fmt.Appendf(flat, "---\n%s\n", encoded)
		}
	}
	if !changed || len(CheckSyntax(file, text)) > 0 {
		return text
	}
	return flat
}

// EncryptedFile returns the file in which SOPS has encrypted the document, which is what SOPS's MAC covers. It
// returns nil for a document that is not encrypted, or was restored.
func (d Document) EncryptedFile() []byte { return d.original }

// findOriginals assigns each encrypted document the file that has its MAC.
func (r *Result) findOriginals(files ...[]byte) {
	for i := range r.Documents {
		d := &r.Documents[i]
		d.original = nil
		if !d.IsEncrypted() {
			continue
		}
		mac := []byte(d.root.get(SOPSField).str("mac"))
		if j := slices.IndexFunc(files, func(file []byte) bool { return bytes.Contains(file, mac) }); j >= 0 {
			d.original = files[j]
		}
	}
}
