package helmrecord

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A summary has the fields of a revision that [CopyTestResults] reads.
type summary struct {
	Manifest string `json:"manifest"`
	Info     struct {
		Status string `json:"status"`
	} `json:"info"`
	Hooks []struct {
		Manifest string   `json:"manifest"`
		Events   []string `json:"events"`
		LastRun  hookRun  `json:"last_run"`
	} `json:"hooks"`
}

// A hookRun is the result of a hook. Helm 3 writes a time that is not set as "".
type hookRun struct {
	StartedAt   string `json:"started_at,omitempty"`
	CompletedAt string `json:"completed_at,omitempty"`
	Phase       string `json:"phase"`
}

// IsTest reports whether a hook with these events runs only in "helm test".
func IsTest(events []string) bool {
	return len(events) > 0 && !slices.ContainsFunc(events, func(event string) bool { return event != "test" })
}

// CopyTestResults returns the stored revision with the test results of a written one. It fails if the written
// revision has another manifest or status, and is therefore not from "helm test".
//
// It takes only times and phases from the written revision, so the result is as trustworthy as the stored one. To
// store the written revision after a comparison would not do: Helm omits and reorders hooks while it runs tests,
// each version of Helm writes other fields, and two parsers can read the same JSON differently.
func CopyTestResults(stored, written []byte) ([]byte, error) {
	var text json.RawMessage
	if err := Decode(stored, &text); err != nil {
		return nil, fmt.Errorf("decode the stored revision: %w", err)
	}
	var old, tested summary
	if err := json.Unmarshal(text, &old); err != nil {
		return nil, fmt.Errorf("decode the stored revision: %w", err)
	}
	// Results add little to a revision, so the writer cannot choose how much is unpacked.
	if err := decode(written, &tested, 2*int64(len(text))); err != nil {
		return nil, fmt.Errorf("decode the written revision: %w", err)
	}
	if tested.Manifest != old.Manifest || tested.Info != old.Info {
		return nil, errors.New("the written revision has another manifest or status")
	}

	runs := map[string]hookRun{}
	for _, hook := range tested.Hooks {
		runs[hook.Manifest] = hook.LastRun
	}
	changed := map[int]hookRun{}
	for i, hook := range old.Hooks {
		if run, isWritten := runs[hook.Manifest]; isWritten && IsTest(hook.Events) && run != hook.LastRun {
			changed[i] = run
		}
	}
	if len(changed) == 0 {
		return stored, nil
	}
	return encodeWithRuns(text, changed)
}

// encodeWithRuns encodes the JSON of a revision, with other results for the hooks at some indexes.
func encodeWithRuns(text []byte, runs map[int]hookRun) ([]byte, error) {
	var revision map[string]json.RawMessage
	if err := json.Unmarshal(text, &revision); err != nil {
		return nil, err
	}
	var hooks []map[string]json.RawMessage
	err := json.Unmarshal(revision["hooks"], &hooks)
	if err != nil {
		return nil, err
	}

	for i, hook := range hooks {
		run, isChanged := runs[i]
		if !isChanged {
			continue
		}
		if err := run.validate(); err != nil {
			return nil, err
		}
		if hook["last_run"], err = json.Marshal(run); err != nil {
			return nil, err
		}
	}
	if revision["hooks"], err = json.Marshal(hooks); err != nil {
		return nil, err
	}
	return Encode(revision)
}

// validate rejects a result that Helm would print as its writer's text, or that Helm could not read or write again.
func (r hookRun) validate() error {
	if !slices.Contains([]string{"", "Unknown", "Running", "Succeeded", "Failed"}, r.Phase) {
		return errors.New("a test has an unknown phase")
	}
	for _, text := range []string{r.StartedAt, r.CompletedAt} {
		if text == "" {
			continue
		}
		var t time.Time
		errRead := t.UnmarshalText([]byte(text))
		_, errWrite := t.MarshalText()
		if err := cmp.Or(errRead, errWrite); err != nil {
			return fmt.Errorf("a test has an invalid time: %w", err)
		}
	}
	return nil
}
