package migrate

import (
	"bytes"
	"encoding/json"
	"slices"

	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/sets"
)

// An object is a decoded JSON object. The migrations use no types of package revision, which may change.
type object = map[string]any

// child returns the object under a key, or nil.
func child(o object, key string) object {
	c, _ := o[key].(object)
	return c
}

// Applications converts the content of a state/applications.json that has no key "masked". The documents keep their bytes.
func Applications(data []byte) ([]byte, error) {
	var file map[string]json.RawMessage
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, err
	}

	converted := object{}
	for key, value := range file {
		converted[key] = value
		if key != "applications" && key != "removed" {
			continue
		}
		var records object
		if err := utiljson.Unmarshal(value, &records); err != nil { // It keeps large integers exact.
			return nil, err
		}
		for name := range records {
			record := child(records, name)
			removeHelmOutput(record)
			markPause(record)
			rejectImages(record)
		}
		converted[key] = records
	}

	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(converted)
	return out.Bytes(), err
}

// history returns the earlier revisions of a record.
func history(record object) []object {
	list, _ := record["history"].([]any)
	revisions := make([]object, len(list))
	for i, item := range list {
		revisions[i], _ = item.(object)
	}
	return revisions
}

// removeHelmOutput cleans the failures and the revisions of a record.
func removeHelmOutput(record object) {
	failures := []object{child(child(record, "trial"), "failure"), child(child(record, "rollback"), "failure")}
	revisions := append(history(record), child(record, "active"), child(record, "fallback"))
	for _, o := range slices.Concat(failures, revisions) {
		if message, _ := o["message"].(string); helmFailure.MatchString(message) {
			o["message"] = withoutOutput(message)
			delete(child(o, "log"), "tail") // the log of a hook
		}
	}
}

// markPause records that the owner has paused an application. Releases before 0.8.0 had no key for that.
func markPause(record object) {
	if record["mode"] == "Paused" && record["stoppedWorkloads"] == nil {
		record["pausedByOwner"] = true
	}
}

// rejectImages records the image digests that a rollback by 0.5.0 has given up, so that no update returns to them.
func rejectImages(record object) {
	rollback := child(record, "rollback")
	if rollback == nil || record["returnedAt"] != nil || record["rejectedImages"] != nil {
		return
	}
	restored := child(record, "fallback")
	if restored == nil {
		restored = child(record, "active")
	}

	kept := digestsByTag(restored)
	rejected := map[string][]string{}
	for _, left := range history(record) {
		if left["number"] != rollback["number"] {
			continue
		}
		for tag, digests := range digestsByTag(left) {
			if moved := digests.Difference(kept[tag]); len(kept[tag]) > 0 && len(moved) > 0 {
				rejected[tag] = sets.List(moved)
			}
		}
	}
	record["rejectedImages"] = rejected
}

// digestsByTag returns the digests to which the workloads of a revision are pinned.
func digestsByTag(revision object) map[string]sets.Set[string] {
	digests := map[string]sets.Set[string]{}
	pins := child(revision, "pins")
	for workload := range pins {
		for tag, value := range child(pins, workload) {
			digest, _ := value.(string)
			digests[tag] = sets.New(digest).Union(digests[tag])
		}
	}
	return digests
}
