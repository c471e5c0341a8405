package editguard

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// retainingKeys returns the documents that a rollback restores. Their ConfigMaps and Secrets retain the
// keys of the failed version that the pods of other files and of Helm releases need. back is the rollback
// as an edit: Before is the failed version, and After is the good version.
func retainingKeys(parser *manifest.Parser, back rollout.Edit) []manifest.Document {
	docs := slices.Clone(back.After)
	for i, good := range docs {
		failed, isReplaced := rollout.Find(back.Before, good.Key)
		if !isReplaced {
			continue
		}
		goodData := rollout.DataOf(good.Object)
		keys := slices.DeleteFunc(rollout.KeysNeededBy(back.Others, good.Key), func(key string) bool {
			_, ok := goodData[key]
			return ok
		})
		if len(keys) == 0 {
			continue
		}
		// If the copy fails, the checks of the rollback report the missing key.
		if merged, err := copyKeys(parser, good, failed, keys); err == nil {
			docs[i] = merged
		}
	}
	return docs
}

// awaitedAdditions returns the ConfigMaps and Secrets to which an edit only adds keys, if the pods of another
// file need an added key. Two edits that need each other's keys would otherwise wait forever.
func awaitedAdditions(edit rollout.Edit) []manifest.Key {
	var keys []manifest.Key
	for _, change := range edit.Changed() {
		before := rollout.DataOf(change.Old.Object)
		after := rollout.DataOf(change.New.Object)
		isAdded := func(key string) bool {
			_, had := before[key]
			_, has := after[key]
			return has && !had
		}
		isAwaited := slices.ContainsFunc(rollout.KeysNeededBy(edit.Others, change.New.Key), isAdded)

		unchanged := maps.Clone(after)
		maps.DeleteFunc(unchanged, func(key string, _ []byte) bool { return isAdded(key) })
		if isAwaited && maps.EqualFunc(before, unchanged, bytes.Equal) {
			keys = append(keys, change.New.Key)
		}
	}
	return keys
}

// copyKeys returns a ConfigMap or Secret with some keys of another version.
func copyKeys(parser *manifest.Parser, to, from manifest.Document, keys []string) (manifest.Document, error) {
	if to.IsEncrypted() || from.IsEncrypted() {
		return manifest.Document{}, errors.New("an encrypted value is valid only in its own document")
	}
	var target, source map[string]any
	if err := json.Unmarshal(to.Written, &target); err != nil {
		return manifest.Document{}, err
	}
	if err := json.Unmarshal(from.Written, &source); err != nil {
		return manifest.Document{}, err
	}

	for _, field := range []string{"data", "binaryData", "stringData"} {
		for _, key := range keys {
			value, found, _ := unstructured.NestedString(source, field, key)
			if !found {
				continue
			}
			if target[field] == nil {
				target[field] = map[string]any{}
			}
			if err := unstructured.SetNestedField(target, value, field, key); err != nil {
				return manifest.Document{}, err
			}
		}
	}

	written, err := json.Marshal(target)
	if err != nil {
		return manifest.Document{}, err
	}
	return parser.Restore(to.File, to.Line, written)
}
