package helmrecord

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestDecodeIsBounded(t *testing.T) {
	data, err := Encode(map[string]string{"manifest": strings.Repeat(" ", maxSize)})
	if err != nil {
		t.Fatal(err)
	}
	if err := Decode(data, new(struct{})); !errors.Is(err, ErrTooLarge) {
		t.Errorf("a revision of %d compressed bytes: got %v, want %v", len(data), err, ErrTooLarge)
	}
}

// FuzzDecode checks that a decoded revision survives a round trip.
func FuzzDecode(f *testing.F) {
	seed, err := Encode(json.RawMessage(`{"manifest": "a: b", "config": {"id": 9007199254740993}}`))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add(seed[:len(seed)/2])
	f.Fuzz(func(t *testing.T, data []byte) {
		var want, got any
		if Decode(data, &want) != nil {
			return
		}
		encoded, err := Encode(want)
		if err != nil {
			t.Fatal(err)
		}
		if err := Decode(encoded, &got); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}
