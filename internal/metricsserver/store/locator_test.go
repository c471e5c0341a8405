package store

import "testing"

func TestLocator(t *testing.T) {
	running := &Snapshot{Pods: []Pod{{Namespace: "shop", Name: "db-0", Containers: []Container{{Name: "main"}}}}}
	finished := &Snapshot{Pods: []Pod{{Namespace: "shop", Name: "db-0", Pending: []Container{{Name: "main"}}}}}
	l := NewLocator()
	for _, step := range []struct {
		what string
		do   func()
		want string
	}{
		{"the pod starts", func() { l.Stored("a", running, nil) }, "a"},
		{"only storage arrives", func() { l.Stored("a", nil, &Disk{}) }, "a"},
		{"the pod moves", func() { l.Stored("b", running, nil) }, "b"},
		{"the old node reports its remains", func() { l.Stored("a", finished, nil) }, "b"},
		{"the old node is deleted", func() { l.Removed("a") }, "b"},
		{"the pod ends", func() { l.Stored("b", &Snapshot{}, nil) }, ""},
	} {
		step.do()
		if got := l.Node("shop", "db-0"); got != step.want {
			t.Errorf("%s: got node %q, want %q", step.what, got, step.want)
		}
	}
}
