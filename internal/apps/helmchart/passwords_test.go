package helmchart

import (
	"encoding/json"
	"testing"
)

func TestRetainValues(t *testing.T) {
	tests := []struct{ name, existing, patch, want string }{
		{"data", "old", `{"data":{"k":"bmV3"}}`, `{"data":{"k":"b2xk"}}`},
		{"stringData", "old", `{"stringData":{"k":"new"}}`, `{"stringData":{"k":"old"}}`},
		{"a new key", "old", `{"stringData":{"other":"new"}}`, `{"stringData":{"other":"new"}}`},
		{"a removed key", "old", `{"data":{"k":null}}`, `{"data":{"k":null}}`},
		{"an empty value", "", `{"stringData":{"k":"new"}}`, `{"stringData":{"k":"new"}}`},
		{"a certificate", "-----BEGIN CERTIFICATE-----\n", `{"stringData":{"k":"new"}}`, `{"stringData":{"k":"new"}}`},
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
