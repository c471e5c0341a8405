package main

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// report returns govulncheck's output for one finding.
func report(id, fixed, function string) io.Reader {
	return strings.NewReader(fmt.Sprintf(`{"config": {}} {"finding": {"osv": %q, "fixed_version": %q, "trace": [{"module": "m", "function": %q}]}}`,
		id, fixed, function))
}

func TestEvaluate(t *testing.T) {
	const reason = "only Windows is affected"
	accepted := map[string]review{"GO-1": {Reason: reason}, "GO-2": {}, "GO-4": {Reason: reason, FixedIn: "v2"}}
	for _, tc := range []struct {
		name, id, fixed, function string
		blocks                    bool
	}{
		{"not called", "GO-3", "v2", "", false},
		{"not reviewed", "GO-3", "", "F", true},
		{"not reviewed, with a fix", "GO-3", "v2", "F", true},
		{"accepted", "GO-1", "", "F", false},
		{"accepted without a reason", "GO-2", "", "F", true},
		{"accepted, but fixed since", "GO-1", "v2", "F", true},
		{"accepted with its fix", "GO-4", "v2", "F", false},
		{"accepted with another fix", "GO-4", "v3", "F", true},
	} {
		if err := evaluate(report(tc.id, tc.fixed, tc.function), accepted); (err != nil) != tc.blocks {
			t.Errorf("%s: got %v, want an error: %t", tc.name, err, tc.blocks)
		}
	}
}

// TestKnownNotices checks that the notices on the Kubernetes of go.mod do not block a release.
func TestKnownNotices(t *testing.T) {
	var accepted map[string]review
	if err := yaml.UnmarshalStrict(acceptedYAML, &accepted); err != nil {
		t.Fatal(err)
	}
	for id, fixed := range map[string]string{"GO-2025-3521": "", "GO-2025-3547": ""} {
		if err := evaluate(report(id, fixed, "F"), accepted); err != nil {
			t.Error(err)
		}
	}
}
