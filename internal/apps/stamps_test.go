package apps

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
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

func TestStampFollowsTheConfiguration(t *testing.T) {
	const annotated = `{name: web, annotations: {holdfast.dev/restart-on-change: "true"}}`
	web := strings.Replace(apptest.Web("web:1", apptest.UsesGreeting, ""), "{name: web}", annotated, 1)
	keyFile := filepath.Join(t.TempDir(), "key")
	// Each call stands for another agent.
	stamp := func(data string) string {
		docs := apptest.Parse(t, web, apptest.Settings(data))
		s := &stamper{keyFile: keyFile}
		stamps, err := s.stamps(t.Context(), docs, func() (*rollout.Snapshot, error) { return &rollout.Snapshot{}, nil })
		testkit.Must(t, err)
		return stamps[docs[0].Key]
	}

	first := stamp("greeting: a")
	if got := stamp("greeting: a"); got != first || got == "" {
		t.Errorf("after a restart of the agent: got %q, want %q", got, first)
	}
	if stamp("greeting: b") == first {
		t.Error("another value has the same stamp")
	}
	if got := stamp("typo: a"); got != "" {
		t.Errorf("without the key that new pods need: got %q, want the stamp in the API, which has none", got)
	}
}
