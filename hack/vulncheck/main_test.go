package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestEvaluate(t *testing.T) {
	accepted := map[string]string{"GO-1": "only Windows is affected", "GO-2": ""}
	for _, tc := range []struct {
		name, id, fixed, function string
		blocks                    bool
	}{
		{"not called", "GO-3", "v2", "", false},
		{"not reviewed", "GO-3", "", "F", true},
		{"accepted", "GO-1", "", "F", false},
		{"accepted without a reason", "GO-2", "", "F", true},
		{"accepted, but fixed since", "GO-1", "v2", "F", true},
	} {
		report := fmt.Sprintf(`{"config": {}} {"finding": {"osv": %q, "fixed_version": %q, "trace": [{"module": "m", "function": %q}]}}`,
			tc.id, tc.fixed, tc.function)
		if err := evaluate(strings.NewReader(report), accepted); (err != nil) != tc.blocks {
			t.Errorf("%s: got %v, want an error: %t", tc.name, err, tc.blocks)
		}
	}
}
