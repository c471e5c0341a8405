package credentialprovider

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestConfigAsSaved(t *testing.T) {
	config := "apiVersion: " + fileVersions[0] + "\nkind: " + fileKind + "\nproviders:\n- name: ecr\n"
	for form, text := range testkit.Pasted(config) {
		if got, err := decodeConfig([]byte(text)); err != nil || len(got) != 1 || got[0].Name != "ecr" {
			t.Errorf("%s: got %v, %v", form, got, err)
		}
	}
}
