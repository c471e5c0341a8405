// Package chartindex reads one chart's versions from the index of a Helm repository, in memory that does not
// depend on the size of the index.
//
// YAML libraries build the tree of a whole document, at some 25 times its size. This package therefore cuts the
// index into single versions by their indentation, and gives the library one at a time.
package chartindex

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"go.yaml.in/yaml/v3"
)

const (
	maxIndexBytes   = 256 << 20
	maxVersionBytes = 1 << 20 // the text of one version
	maxResultBytes  = 8 << 20 // the retained fields of all versions
)

// ErrLayout is returned for an index that is neither JSON nor in the block style that Helm writes.
// It may still be valid YAML.
var ErrLayout = errors.New("unsupported layout")

// A version has the fields of an entry that Helm needs to select and download it.
type version struct {
	Name    string   `json:"name"    yaml:"name"`
	Version string   `json:"version" yaml:"version"`
	Digest  string   `json:"digest"  yaml:"digest"`
	URLs    []string `json:"urls"    yaml:"urls"`
}

// An extractor collects the versions of a chart.
type extractor struct {
	chart    string
	versions []json.RawMessage
	size     int
}

// Extract returns an index with only the versions of one chart, which may be none.
func Extract(index io.Reader, chart string) ([]byte, error) {
	limited := &io.LimitedReader{R: index, N: maxIndexBytes + 1}
	r := bufio.NewReader(limited)
	e := &extractor{chart: chart}

	first, err := r.Peek(1)
	switch {
	case errors.Is(err, io.EOF):
		return nil, errors.New("the index is empty")
	case err != nil:
		return nil, err
	case first[0] == '{':
		err = e.readJSON(r)
	default:
		err = e.readYAML(r)
	}

	if limited.N == 0 {
		return nil, fmt.Errorf("the index is larger than %d MiB", maxIndexBytes>>20)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(map[string]any{"apiVersion": "v1", "entries": map[string]any{chart: e.versions}})
}

func (e *extractor) add(v version) error {
	encoded, err := json.Marshal(v)
	if err != nil {
		return err
	}
	e.size += len(encoded)
	if e.size > maxResultBytes {
		return fmt.Errorf("chart %s has too many versions: more than %d", e.chart, len(e.versions))
	}
	e.versions = append(e.versions, encoded)
	return nil
}

func (e *extractor) readYAML(r io.Reader) error {
	var (
		inEntries, inChart bool
		chartIndent        int    // of the charts' names; 0 before the first
		itemIndent         int    // of the dash that begins item
		item               []byte // the lines of the current version
	)
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxVersionBytes)
	for lines.Scan() && lines.Err() == nil { // after an error, the line may be incomplete
		line := lines.Bytes()
		text := bytes.TrimLeft(line, " ")
		indent := len(line) - len(text)
		if len(item) > 0 && (indent > itemIndent || len(text) == 0) {
			item = append(append(item, line...), '\n')
			if len(item) > maxVersionBytes {
				return ErrLayout
			}
			continue
		}
		if len(text) == 0 || text[0] == '#' {
			continue
		}

		if err := e.addYAML(item); err != nil {
			return err
		}
		item = item[:0]

		switch {
		case indent == 0:
			inEntries, inChart = string(bytes.TrimSpace(text)) == "entries:", false
		case !inEntries:
		case text[0] != '-' && (chartIndent == 0 || indent == chartIndent):
			// The line has a chart's name, and in flow style its versions too.
			var chart map[string][]version
			if yaml.Unmarshal(text, &chart) != nil || len(chart[e.chart]) > 0 {
				return ErrLayout
			}
			chartIndent = indent
			_, inChart = chart[e.chart]
		case inChart:
			itemIndent = indent
			item = append(append(item, line...), '\n')
		}
	}

	if err := lines.Err(); err != nil && !errors.Is(err, bufio.ErrTooLong) {
		return err
	}
	if lines.Err() != nil || chartIndent == 0 {
		return ErrLayout
	}
	return e.addYAML(item)
}

// addYAML adds the versions of a YAML sequence.
func (e *extractor) addYAML(sequence []byte) error {
	if len(sequence) == 0 {
		return nil
	}
	var versions []version
	if yaml.Unmarshal(sequence, &versions) != nil {
		return ErrLayout // for example an alias of another version's anchor
	}
	for _, v := range versions {
		if err := e.add(v); err != nil {
			return err
		}
	}
	return nil
}

func (e *extractor) readJSON(r io.Reader) error {
	// The decoder buffers a whole value, so each value gets a limit.
	limited := &io.LimitedReader{R: r, N: maxVersionBytes}
	d := json.NewDecoder(limited)
	err := eachMember(d, func(field json.Token) error {
		if field != "entries" {
			return d.Decode(new(json.RawMessage))
		}
		return eachMember(d, func(chart json.Token) error {
			return eachMember(d, func(json.Token) error {
				limited.N = maxVersionBytes
				var v version
				if err := d.Decode(&v); err != nil || chart != e.chart {
					return err
				}
				return e.add(v)
			})
		})
	})
	if _, ok := errors.AsType[*json.SyntaxError](err); ok || err != nil && limited.N == 0 {
		return ErrLayout
	}
	return err
}

// eachMember calls read for each member of the next object or array, which read must consume. In an array,
// the key is nil. Any other value has no members.
func eachMember(d *json.Decoder, read func(key json.Token) error) error {
	open, err := d.Token()
	if _, ok := open.(json.Delim); !ok {
		return err
	}
	for d.More() {
		var key json.Token
		if open == json.Delim('{') {
			if key, err = d.Token(); err != nil {
				return err
			}
		}
		if err := read(key); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}
