package apps

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Another digest for the same content would replace pods at an upgrade of Holdfast.
func TestDigestOfConfig(t *testing.T) {
	object := manifest.Key{Kind: "Secret", Namespace: "default", Name: "login"}
	digest := func(key, password string) string {
		content := map[manifest.Key]rollout.Data{object: {"user": []byte("ann"), "password": []byte(password)}}
		return digestOfConfig([]byte(key), []manifest.Key{object}, content)
	}
	const want = "4c862904fc31c46f"
	if got := digest("key", "secret"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if digest("key", "another") == want || digest("another", "secret") == want {
		t.Error("the digest does not depend on both the content and the key")
	}
}
