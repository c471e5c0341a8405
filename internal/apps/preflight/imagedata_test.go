package preflight

import (
	"strings"
	"testing"
)

func TestImageDataHoldsAnEdit(t *testing.T) {
	before := web("web:1", "", "")
	n := servingNode(parse(t, before)...)
	n.agent.imageData = filledDir(t)
	for name, tc := range map[string]struct {
		after string
		want  int
	}{
		"a new image":    {web("web:2", "", ""), 1},
		"a rename":       {strings.Replace(before, "name: web", "name: www", 1), 1},
		"fewer replicas": {strings.Replace(before, "spec: {", "spec: {replicas: 0, ", 1), 1},
		"more replicas":  {strings.Replace(before, "spec: {", "spec: {replicas: 2, ", 1), 0},
		"no change":      {before, 0},
	} {
		if got := n.check(t, edit(t, before, tc.after)).Problems(); len(got) != tc.want {
			t.Errorf("%s: got %v, want %d problems", name, got, tc.want)
		}
	}
}
