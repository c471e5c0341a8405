package provisionercmd

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestFindDeleted(t *testing.T) {
	deleted := []lifecycle.Status{{Path: "/a", Owner: "default/db"}, {Path: "/b", Owner: "shop/db"}, {Path: "/c", Owner: "shop/cache"}}
	for name, want := range map[string]string{"db": "/a", "default/db": "/a", "shop/db": "/b", "/c": "/c", "cache": ""} {
		if got, err := findDeleted(deleted, name); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}
