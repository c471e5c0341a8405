package podadmit

import (
	"regexp"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/randfill"

	"github.com/holdfast-dev/holdfast/internal/localapi/podgates"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestAPIStoresEverySupportedField fails if the embedded API drops a field that the kubelet implements. Turn on
// that field's gate in package podgates.
func TestAPIStoresEverySupportedField(t *testing.T) {
	testkit.Must(t, podgates.Set())
	var spec v1.PodSpec
	randfill.NewWithSeed(1).NilChance(0).NumElements(1, 1).Funcs(
		func(b *bool, _ randfill.Continue) { *b = true },
		func(s *string, _ randfill.Continue) { *s = "x" },
		func(*metav1.ObjectMeta, randfill.Continue) {}, // random managedFields are not JSON
	).Fill(&spec)

	dropped := podgates.Dropped(&spec, "")
	if len(dropped) == 0 {
		t.Fatal("no field is reported as dropped, although the kubelet rejects some")
	}
	container, index := regexp.MustCompile(`^\.\w*[cC]ontainers\[0\]`), regexp.MustCompile(`^\.|\[0\]`)
	for _, field := range dropped {
		key := index.ReplaceAllString(container.ReplaceAllString(field, "container"), "")
		if r := fields[key]; r != no && r != ignored {
			t.Errorf("the API drops %s, which the kubelet supports", key)
		}
	}
}
