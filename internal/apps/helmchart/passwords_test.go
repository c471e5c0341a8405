package helmchart

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestRetainValues(t *testing.T) {
	tests := []struct{ name, existing, patch, want string }{
		{"data", "old", `{"data":{"k":"bmV3"}}`, `{"data":{"k":"b2xk"}}`},
		{"stringData", "old", `{"stringData":{"k":"new"}}`, `{"stringData":{"k":"old"}}`},
		{"a new key", "old", `{"stringData":{"other":"new"}}`, `{"stringData":{"other":"new"}}`},
		{"a removed key", "old", `{"data":{"k":null}}`, `{"data":{"k":null}}`},
		{"an empty value", "", `{"stringData":{"k":"new"}}`, `{"stringData":{"k":"new"}}`},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var patch map[string]any
			if err := json.Unmarshal([]byte(test.patch), &patch); err != nil {
				t.Fatal(err)
			}
			retainValues(patch, map[string][]byte{"k": []byte(test.existing)})
			got, err := json.Marshal(patch)
			if err != nil || string(got) != test.want {
				t.Errorf("got %s, %v; want %s", got, err, test.want)
			}
		})
	}
}

func TestInsertInManifest(t *testing.T) {
	const secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {k: new}}"
	passwords := secretValues{{Namespace: "shop", Name: "db"}: {"k": []byte("old")}}
	for document, want := range map[string]string{
		secret: "old",
		"{apiVersion: v1, kind: List, items: [" + secret + "]}":  "old",
		strings.Replace(secret, "db", "db, namespace: other", 1): "new",
		strings.Replace(secret, "Secret", "Custom", 1):           "new",
	} {
		text, err := passwords.insertInManifest(strings.Repeat("---\n# Source: a.yaml\n"+document+"\n", 2)+"---\n# empty\n", "shop")
		if err != nil {
			t.Fatal(err)
		}
		objects, err := content{Manifest: text}.objects("shop")
		if err != nil || len(objects) != 2 {
			t.Fatalf("got %d objects and %v from %s", len(objects), err, text)
		}
		for _, obj := range objects {
			if got := string(dataOf(obj)["k"]); got != want {
				t.Errorf("%s: got %q, want %q", document, got, want)
			}
		}
	}
}
