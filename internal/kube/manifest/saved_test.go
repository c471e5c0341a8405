package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"testing"
)

const twoConfigMaps = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: b}}\n"

func TestSumFollowsWritten(t *testing.T) {
	docs := New().Parse("a.yaml", []byte(twoConfigMaps)).Documents
	replaced := docs[0]
	replaced.Written = docs[1].Written
	for name, d := range map[string]Document{
		"parsed": docs[0], "unparsed": docs[0].Unparsed(), "loaded": docs[0].Saved().Unparsed(), "replaced": replaced, "empty": {},
	} {
		if got, want := d.Sum(), sha256.Sum256(d.Written); got != want {
			t.Errorf("%s: got %x, want %x", name, got, want)
		}
	}
}

func TestSplice(t *testing.T) {
	var splicer Splicer
	var plain, spliced []Saved
	for _, d := range New().Parse(`"written":-0e0.yaml`, []byte(twoConfigMaps)).Documents {
		plain = append(plain, d.Saved())
		spliced = append(spliced, splicer.Saved(d))
	}
	want, errPlain := json.Marshal(plain)
	encoded, err := json.Marshal(spliced)
	if errPlain != nil || err != nil {
		t.Fatal(errPlain, err)
	}
	if got := bytes.Join(splicer.Splice(encoded), nil); len(plain) != 2 || !bytes.Equal(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
