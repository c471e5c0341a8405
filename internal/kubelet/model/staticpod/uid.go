package staticpod

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"

	"k8s.io/apimachinery/pkg/types"
)

// UID returns the UID of a manifest's pod: a 128-bit hexadecimal hash of the node, the source
// (`file`, or the URL) and the manifest's fields as written. It ignores formatting (key order,
// comments, YAML or JSON), null and empty fields, the status and the kubelet's own annotations.
// Neither the file's path nor API defaults affect it.
//
// written is the manifest as JSON. UID fails if written is not a single JSON object.
func UID(written []byte, node, source string) (types.UID, error) {
	dec := json.NewDecoder(bytes.NewReader(written))
	dec.UseNumber() // hash numbers as written
	var doc map[string]any
	if err := dec.Decode(&doc); err != nil {
		return "", fmt.Errorf("compute pod UID: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return "", errors.New("compute pod UID: unexpected data after the object")
	}

	delete(doc, "status")
	if meta, ok := doc["metadata"].(map[string]any); ok {
		if annotations, ok := meta["annotations"].(map[string]any); ok {
			maps.DeleteFunc(annotations, func(name string, _ any) bool { return isKubeletAnnotation(name) })
		}
	}

	canonical, err := json.Marshal(prune(doc)) // sorts keys
	if err != nil {
		return "", fmt.Errorf("compute pod UID: %w", err)
	}

	h := sha256.New()
	// The first line versions the algorithm. Changing the algorithm recreates every user's static
	// pods.
	fmt.Fprintf(h, "holdfast static pod 1\nnode %q\nsource %q\n", node, source)
	h.Write(canonical)
	return types.UID(hex.EncodeToString(h.Sum(nil)[:16])), nil
}

// prune removes map entries whose value is null or empty. It retains list items, whose count and
// position are significant.
func prune(v any) any {
	switch t := v.(type) {
	case map[string]any:
		for name, c := range t {
			t[name] = prune(c)
		}
		maps.DeleteFunc(t, func(_ string, c any) bool { return empty(c) })
	case []any:
		for i, c := range t {
			t[i] = prune(c)
		}
	}
	return v
}

func empty(v any) bool {
	switch t := v.(type) {
	case nil:
		return true
	case string:
		return t == ""
	case map[string]any:
		return len(t) == 0
	case []any:
		return len(t) == 0
	default:
		return false
	}
}
