package conformance

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// Results holds the latest result of each test, by full name. It accumulates over
// runs, so that a suite can be run group by group or resumed after an interrupt.
type Results map[string]Spec

// LoadResults reads a file written by Save. A missing file holds no results.
func LoadResults(path string) (Results, error) {
	results := Results{}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return results, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, &results); err != nil {
		return nil, fmt.Errorf("parse %s (remove it to start over): %w", path, err)
	}
	return results, nil
}

// Split divides specs into those whose latest result is a pass, which are returned
// with that result, and the others.
func (r Results) Split(specs []Spec) (passed, pending []Spec) {
	for _, s := range specs {
		if result := r[s.Name]; result.Passed() {
			passed = append(passed, result)
		} else {
			pending = append(pending, s)
		}
	}
	return passed, pending
}

// Record replaces the results of specs.
func (r Results) Record(specs []Spec) {
	for _, s := range specs {
		r[s.Name] = s
	}
}

// Save writes the results to a file.
func (r Results) Save(path string) error {
	data, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}
