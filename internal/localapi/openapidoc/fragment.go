package openapidoc

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"

	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"k8s.io/kube-openapi/pkg/validation/spec"
)

// The sections of a document of version 2 to which every fragment contributes.
const (
	sectionDefinitions = "definitions"
	sectionParameters  = "parameters"
	sectionPaths       = "paths"
)

// A key locates a value in a document. Section is empty for the top level.
type key struct{ Section, Name string }

// An entry is one value of a document. A fragment is the part of the document of version 2 that one
// [source] contributes. It is stored as a list of entries, each as three length-prefixed strings: section,
// name and data.
type entry struct {
	Key key
	// Data is the value in JSON. In a protobuf fragment, it is a whole document that has only this value.
	Data []byte
}

// newFragment returns a document as a fragment in JSON.
func newFragment(document *spec.Swagger) ([]byte, error) {
	header := *document
	header.Definitions = nil
	header.Parameters = nil
	header.Paths = nil
	data, err := header.MarshalJSON()
	if err != nil {
		return nil, err
	}

	var topLevel map[string]json.RawMessage
	if err := json.Unmarshal(data, &topLevel); err != nil {
		return nil, err
	}
	// The header has no paths, but they are encoded as null.
	delete(topLevel, sectionPaths)

	entries, err := appendEntries(nil, "", topLevel)
	if err == nil {
		entries, err = appendEntries(entries, sectionDefinitions, document.Definitions)
	}
	if err == nil {
		entries, err = appendEntries(entries, sectionParameters, document.Parameters)
	}
	if err == nil && document.Paths != nil {
		entries, err = appendEntries(entries, sectionPaths, document.Paths.Paths)
	}
	if err != nil {
		return nil, err
	}
	return encodeFragment(entries), nil
}

func appendEntries[V json.Marshaler](entries []entry, section string, values map[string]V) ([]entry, error) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		data, err := values[name].MarshalJSON()
		if err != nil {
			return nil, fmt.Errorf("encode %s: %w", name, err)
		}
		entries = append(entries, entry{key{section, name}, data})
	}
	return entries, nil
}

func encodeFragment(entries []entry) []byte {
	var data []byte
	for _, e := range entries {
		data = protowire.AppendString(data, e.Key.Section)
		data = protowire.AppendString(data, e.Key.Name)
		data = protowire.AppendBytes(data, e.Data)
	}
	return data
}

// decodeFragment returns entries whose Data refers to data.
func decodeFragment(data []byte) ([]entry, error) {
	var entries []entry
	for len(data) > 0 {
		var fields [3][]byte
		for i := range fields {
			var n int
			fields[i], n = protowire.ConsumeBytes(data)
			if n < 0 {
				return nil, fmt.Errorf("decode a fragment: %w", protowire.ParseError(n))
			}
			data = data[n:]
		}
		entries = append(entries, entry{key{string(fields[0]), string(fields[1])}, fields[2]})
	}
	return entries, nil
}

// fragmentToProtobuf converts a fragment from JSON to protobuf. It converts one entry at a time, because
// the parser needs some thirty times the size of its input in memory.
func fragmentToProtobuf(data []byte) ([]byte, error) {
	entries, err := decodeFragment(data)
	if err != nil {
		return nil, err
	}
	for i, e := range entries {
		entries[i].Data, err = entryToProtobuf(e)
		if err != nil {
			return nil, fmt.Errorf("convert %s to protobuf: %w", e.Key.Name, err)
		}
	}
	return encodeFragment(entries), nil
}

func entryToProtobuf(e entry) ([]byte, error) {
	var value any = json.RawMessage(e.Data)
	if e.Key.Section != "" {
		value = map[string]any{e.Key.Name: value}
	}

	// The parser requires three fields, which are removed again unless the entry is one of them.
	fields := map[string]any{"swagger": "2.0", "info": map[string]string{"title": "", "version": ""}, sectionPaths: struct{}{}}
	field := cmp.Or(e.Key.Section, e.Key.Name)
	fields[field] = value
	data, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}

	document, err := openapiv2.ParseDocument(data)
	if err != nil {
		return nil, err
	}
	if field != "swagger" {
		document.Swagger = ""
	}
	if field != "info" {
		document.Info = nil
	}

	if field != sectionPaths {
		document.Paths = nil
	}
	return proto.Marshal(document)
}

// A documentWriter writes entries, in any order, as one document.
type documentWriter interface {
	// add does not retain the entry's Data.
	add(entry) error
	finish() error
}

// protobufWriter writes the entries one after another, because concatenated protobuf messages are decoded
// as their union.
type protobufWriter struct{ w io.Writer }

func (p protobufWriter) add(e entry) error {
	_, err := p.w.Write(e.Data)
	return err
}

func (protobufWriter) finish() error { return nil }

// jsonWriter streams the definitions, which are most of a document, and appends the rest.
type jsonWriter struct {
	w       io.Writer
	started bool
	rest    []entry
}

func (j *jsonWriter) add(e entry) error {
	if e.Key.Section != sectionDefinitions {
		j.rest = append(j.rest, entry{e.Key, bytes.Clone(e.Data)})
		return nil
	}
	separator := ","
	if !j.started {
		separator = `{"definitions":{`
		j.started = true
	}
	return j.writeMember(separator, e)
}

func (j *jsonWriter) finish() error {
	// The top level comes last, after the closing brace of the last section.
	slices.SortStableFunc(j.rest, func(a, b entry) int { return cmp.Compare(b.Key.Section, a.Key.Section) })
	section := sectionDefinitions // never empty: the built-in kinds have definitions
	for _, e := range j.rest {
		separator := ","
		if e.Key.Section != section {
			section = e.Key.Section
			separator = "},"
			if section != "" {
				separator += `"` + section + `":{`
			}
		}
		if err := j.writeMember(separator, e); err != nil {
			return err
		}
	}
	_, err := io.WriteString(j.w, "}")
	return err
}

func (j *jsonWriter) writeMember(separator string, e entry) error {
	name, err := json.Marshal(e.Key.Name)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(j.w, "%s%s:", separator, name); err != nil {
		return err
	}
	_, err = j.w.Write(e.Data)
	return err
}
