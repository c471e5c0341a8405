package manifest

import (
	"bytes"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestManifestAsSaved(t *testing.T) {
	parser := New()
	want := parser.Parse("a.yaml", []byte(webPod)).Documents[0].Written
	for form, text := range testkit.Pasted(webPod) {
		got := parser.Parse("a.yaml", []byte(text))
		if len(got.Problems) > 0 || len(got.Documents) != 1 || !bytes.Equal(got.Documents[0].Written, want) {
			t.Errorf("%s: got %v", form, got)
		}
	}
}
