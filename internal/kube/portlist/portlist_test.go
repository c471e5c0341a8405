package portlist

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"":                       "",
		"443, 80":                "80,443",
		"8000-8010,8005,8011,22": "22,8000-8011",
		"1-65535,80":             "1-65535",
	} {
		if got, err := Parse(text); err != nil || got.String() != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"0", "65536", "http", "80,", "90-80", "-80", "80/TCP", "1-2-3"} {
		if got, err := Parse(text); err == nil {
			t.Errorf("%q: got %q, want an error", text, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("443, 8000-8010,8011")
	f.Fuzz(func(t *testing.T, text string) {
		list, _ := Parse(text)
		if again, err := Parse(list.String()); err != nil || !slices.Equal(again, list) {
			t.Errorf("%q is read as %v, and then as %v, %v", text, list, again, err)
		}
	})
}

func TestAllowCommandKeepsTheListedPorts(t *testing.T) {
	namespace := &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: map[string]string{Annotation: "443"}}}
	const want = "holdfast kubectl annotate --overwrite namespace web holdfast.dev/host-ports=80,443"
	if got := AllowCommand(namespace, List{Port(80)}).String(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
