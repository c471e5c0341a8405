package keyalgorithm

import "testing"

func TestGenerate(t *testing.T) {
	for _, name := range Names() {
		key, err := Name(name).Generate()
		if err != nil {
			t.Fatal(err)
		}
		if got := Of(key.Public()); got != Name(name) {
			t.Errorf("got a key of %s, want %s", got, name)
		}
	}
	if _, err := Name("ML-DSA-65").Generate(); err == nil {
		t.Error("got a key of an unsupported algorithm")
	}
}
