package manifest

import (
	"cmp"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Lenient returns a parser that accepts what the upstream kubelet accepts in a static pod's manifest. It ignores
// unknown fields, and reads the same values as upstream; see [chunk.upstreamTree]. It detects JSON by the content instead
// of the file's name. [Document.Ignored] lists what it has ignored.
func (p *Parser) Lenient() *Parser {
	lenient := *p
	lenient.lenient = true
	return &lenient
}

// Ignored returns a warning for each unknown field and repeated key that a lenient parser has ignored.
func (d Document) Ignored() []Problem {
	warnings := slices.Clone(d.ignored)
	for i := range warnings {
		warnings[i].File = d.File
		warnings[i].Severity = health.Warning
		warnings[i].Message = "ignored: " + warnings[i].Message
	}
	return warnings
}

// CheckFields returns a problem if the edit adds an unknown field. That is probably a typo, and must not replace a
// pod that works. An edit of a document that already had such fields is accepted, even if it moves them.
func (e Edit) CheckFields() []Problem {
	before, after := e.Old.unknownFields(), e.New.unknownFields()
	if len(after) <= len(before) {
		return nil
	}
	return slices.DeleteFunc(after, func(p Problem) bool {
		return slices.ContainsFunc(before, func(old Problem) bool { return old.Field == p.Field })
	})
}

func (d Document) unknownFields() []Problem {
	var unknown []Problem
	for _, p := range d.ignored {
		if p.Reason == ReasonUnknownField {
			p.File = d.File
			unknown = append(unknown, p)
		}
	}
	return unknown
}

// ignores reports whether the decoder accepts a document that has a problem with this reason.
func (d *decoder) ignores(reason Reason) bool {
	isLenient := d.parser != nil && d.parser.lenient
	return isLenient && (reason == ReasonUnknownField || reason == ReasonDuplicateKey)
}

// upstreamTree is like [chunk.tree], but has the values that the upstream kubelet reads. For YAML these come from upstream's
// converter, which treats tags, merge keys and keys such as `on` in its own way.
func (c chunk) upstreamTree() (*value, []Problem) {
	c.anyTag = true
	root, problems := c.tree()
	if len(problems) > 0 || root == nil {
		return nil, problems
	}
	root.keepLast()
	if root.json == nil {
		converted, err := yaml.YAMLToJSON(c.data)
		if err != nil { // its text may quote a secret
			return nil, []Problem{{
				Line: root.line, Reason: ReasonSyntax, Message: "not valid YAML: it has no JSON form", Hint: "remove its tags (!name) and null keys",
			}}
		}
		source := root
		if root, problems = jsonTree(converted); len(problems) > 0 {
			return nil, problems
		}
		root.placeAt(source)
	}
	root.normalizeType()
	return root, nil
}

// keepLast gives each repeated key, in v and below it, its last value. In JSON, repeated mappings are merged.
func (v *value) keepLast() {
	for i, m := range v.repeated {
		at := v.index[m.name]
		if earlier := v.fields[at].value; earlier.json != nil && m.value.json != nil {
			merged := &value{shape: mapping, line: m.value.line, col: m.value.col, json: m.value.json}
			for _, f := range slices.Concat(earlier.fields, earlier.repeated, m.value.fields, m.value.repeated) {
				merged.add(f)
			}
			m.value = merged
		}
		v.repeated[i], v.fields[at] = v.fields[at], m
	}
	for _, m := range v.fields {
		m.value.keepLast()
	}
	for _, item := range v.items {
		item.keepLast()
	}
}

// placeAt gives v and the values below it the positions, the order and the repeated keys of the tree from which v
// was converted. What source does not have gets the position of its parent.
func (v *value) placeAt(source *value) {
	v.line, v.col = source.line, source.col
	v.text = cmp.Or(source.text, v.text)
	missing := &value{line: v.line, col: v.col}
	for i, item := range v.items {
		if i < len(source.items) {
			item.placeAt(source.items[i])
		} else {
			item.placeAt(missing)
		}
	}

	for i, m := range v.fields {
		from := member{line: v.line, col: v.col, value: missing}
		if at, ok := source.index[m.name]; ok {
			from = source.fields[at]
		}
		v.fields[i].line, v.fields[i].col = from.line, from.col
		m.value.placeAt(from.value)
	}
	slices.SortStableFunc(v.fields, func(a, b member) int { return cmp.Or(cmp.Compare(a.line, b.line), cmp.Compare(a.col, b.col)) })
	for i, m := range v.fields {
		v.index[m.name] = i
	}
	v.repeated = slices.DeleteFunc(slices.Clone(source.repeated), func(m member) bool { return v.get(m.name) == nil })
}

// normalizeType reads the keys apiVersion and kind of a document in any case, as Talos needs, and ignores
// the types of a PodList's items.
func (v *value) normalizeType() {
	members := slices.Concat(v.fields, v.repeated)
	v.fields, v.repeated, v.index = nil, nil, nil
	for _, m := range members {
		for _, name := range []string{"apiVersion", "kind"} {
			if strings.EqualFold(m.name, name) {
				m.name = name
			}
		}
		v.add(m)
	}
	if version := v.get("apiVersion"); version != nil && version.data == "/v1" {
		version.data = "v1"
	}
	if items := v.get("items"); items != nil && v.str("kind") == "PodList" {
		for _, item := range items.items {
			for _, name := range []string{"apiVersion", "kind"} {
				if declared := item.get(name); declared != nil && declared.shape == scalar {
					declared.data = nil
				}
			}
		}
	}
}
