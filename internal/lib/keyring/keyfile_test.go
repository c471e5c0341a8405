package keyring

import (
	"encoding/base64"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestKeyFileAsSaved(t *testing.T) {
	want := []key{{1}, {2}}
	encode := base64.StdEncoding.EncodeToString
	for form, text := range testkit.Pasted(encode(want[0][:]) + "\n" + encode(want[1][:]) + " # old\n") {
		if got, err := parse([]byte(text)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, %v", form, got, err)
		}
	}
}
