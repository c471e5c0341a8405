package settings

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
)

// An ignoredKey is a part of the configuration that has no effect.
type ignoredKey struct {
	path    string // of the map that has the key
	key     string // empty if all that is at path is ignored
	message string
}

func (k ignoredKey) String() string { return k.path + ": " + k.message }

// droppedByDecoder returns what the YAML decoder skips in a file: all but the last value of a repeated key, and
// all documents but the first. name is the file's name.
func droppedByDecoder(name string, text []byte) []ignoredKey {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	var first yaml.Node
	if decoder.Decode(&first) != nil {
		return nil // The file is empty, or the caller's decoder reports the error.
	}
	dropped := repeatedKeys(name, &first)
	for {
		var next any
		err := decoder.Decode(&next)
		if errors.Is(err, io.EOF) {
			return dropped
		}
		if err != nil || next != nil {
			return append(dropped, ignoredKey{path: name, message: `only the first YAML document has an effect; remove the line "---" between the documents`})
		}
	}
}

func repeatedKeys(path string, n *yaml.Node) (repeated []ignoredKey) {
	if n.Kind != yaml.MappingNode {
		for i, item := range n.Content {
			itemPath := path
			if n.Kind == yaml.SequenceNode {
				itemPath = fmt.Sprintf("%s[%d]", path, i)
			}
			repeated = append(repeated, repeatedKeys(itemPath, item)...)
		}
		return repeated
	}

	const mergeKey = "<<"
	lines := map[string]int{}
	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		if earlier, ok := lines[key.Value]; ok && key.Value != mergeKey {
			message := fmt.Sprintf("%q at line %d has no effect, because line %d repeats it; rename or remove one", key.Value, earlier, key.Line)
			repeated = append(repeated, ignoredKey{path, key.Value, message})
		}
		lines[key.Value] = key.Line
		repeated = append(repeated, repeatedKeys(path+"."+key.Value, pair[1])...)
	}
	return repeated
}

// freezeSelectors freezes each device selector that has lost a condition, and so may match more disks than its
// author intended. It returns a warning for each.
func (s *Settings) freezeSelectors(ignored []ignoredKey) (warnings []string) {
	for _, name := range s.ClassNames() {
		selector := s.StorageClassMap[name].DeviceSelector
		class := "storageClassMap." + name
		if selector == nil {
			continue
		}
		for _, k := range ignored {
			if k.isEmptyConditionOf(class) {
				selector.EmptyKeys = append(selector.EmptyKeys, k.path[strings.LastIndex(k.path, ".")+1:])
			}
		}
		i := slices.IndexFunc(ignored, func(k ignoredKey) bool { return k.isConditionOf(class) })
		if i < 0 {
			continue
		}
		selector.Frozen = true
		warnings = append(warnings, fmt.Sprintf("%s.deviceSelector: no new disk is selected until the key %q is corrected", class, ignored[i].key))
	}
	return warnings
}

// isEmptyConditionOf reports whether k is a key without a value in the device selector of the class at a path.
func (k ignoredKey) isEmptyConditionOf(class string) bool {
	return k.key == "" && strings.HasPrefix(strings.ToLower(k.path), strings.ToLower(class+".deviceSelector."))
}

// isConditionOf reports whether k was meant for the device selector of the class at a path.
func (k ignoredKey) isConditionOf(class string) bool {
	if !strings.EqualFold(k.path, class) {
		return strings.EqualFold(k.path, class+".deviceSelector")
	}
	// A condition that is indented too little becomes a key of the class.
	_, unknown := lookup(reflect.TypeFor[diskselector.Selector](), k.key)
	return unknown == "" || strings.EqualFold(k.key, "deviceSelector")
}
