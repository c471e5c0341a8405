package clusternode

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDockerConfigAsSaved(t *testing.T) {
	n := &Node{cfg: Config{Root: t.TempDir()}}
	for form, text := range testkit.Pasted(`{"auths": {"a.test": {"username": "ann", "password": "abc"}}}` + "\n") {
		if err := os.WriteFile(filepath.Join(n.cfg.Root, "config.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		secrets, err := n.imageCredentials()
		if err != nil {
			t.Fatal(err)
		}
		got, err := criconfig.Credentials(secrets, "a.test/web")
		if form == "comment" {
			if !strings.Contains(fmt.Sprint(err), "remove any comment") {
				t.Errorf("%s: got %v", form, err)
			}
		} else if err != nil || len(got) != 1 || got[0].Auth.GetPassword() != "abc" {
			t.Errorf("%s: got %v, %v", form, got, err)
		}
	}
}
