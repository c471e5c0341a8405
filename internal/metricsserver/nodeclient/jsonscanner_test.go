package nodeclient

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"
)

// scanValue returns the next value as encoding/json decodes it, but without booleans and without the members
// whose key is "skipped".
func scanValue(s *jsonScanner) any {
	switch s.peek() {
	case '{':
		object := map[string]any{}
		for key := range s.members {
			var name string
			_ = json.Unmarshal([]byte(`"`+string(key)+`"`), &name) // An invalid key stays empty.
			if name != "skipped" {
				object[name] = scanValue(s)
			}
		}
		return object
	case '[':
		array := []any{}
		for range s.elements {
			array = append(array, scanValue(s))
		}
		return array
	case '"':
		return strings.ReplaceAll(s.text(), "\uFFFD", "")
	case 't', 'f', 'n':
		s.skip()
		return nil
	default:
		return s.float()
	}
}

// prune removes from a result of encoding/json what scanValue omits.
func prune(value any) any {
	switch v := value.(type) {
	case map[string]any:
		delete(v, "skipped")
		for key := range v {
			v[key] = prune(v[key])
		}
	case []any:
		for i := range v {
			v[i] = prune(v[i])
		}
	case string:
		// The two decoders replace a run of invalid bytes with different numbers of characters.
		return strings.ReplaceAll(v, "\uFFFD", "")
	case bool:
		return nil
	}
	return value
}

// FuzzJSONScanner compares the scanner with encoding/json, at any read boundaries.
func FuzzJSONScanner(f *testing.F) {
	f.Add(simulated(f, summaryPath, 2))
	f.Add(`{"skipped": {"a": ["]}\"", "\\", {}, [[]], -1e3]}, "b\"": ["\\\"\u00e9\n", true, null, 0.5], "skipped": 1}`)
	f.Add(`["` + strings.Repeat(`\\x`, 2*scannerReadBytes) + "\", \"a\xffb\"]")
	f.Add(`{"a": ], 1: "\`)
	f.Fuzz(func(t *testing.T, text string) {
		if len(text) > 64<<10 {
			t.Skip("scanValue recurses without a limit")
		}
		text += "\n" // A number ends only at the next byte.
		var want any
		isValid := json.Unmarshal([]byte(text), &want) == nil
		for _, body := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			s := &jsonScanner{body: body}
			got := scanValue(s)
			if !isValid {
				continue // The scanner must only terminate.
			}
			if diff := cmp.Diff(got, prune(want)); diff != "" || s.err != nil {
				t.Errorf("%v; (-got +want):\n%s", s.err, diff)
			}
		}
	})
}
