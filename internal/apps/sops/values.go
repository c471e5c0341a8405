package sops

import (
	"encoding/json"
	"maps"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// values are the fields of a Secret that may be encrypted, or a list that has such a Secret as its only item.
type values struct {
	Data       map[string]any `json:"data,omitempty"`
	StringData map[string]any `json:"stringData,omitempty"`
	Items      []*values      `json:"items,omitempty"`
	Metadata   map[string]any `json:"sops,omitempty"`
}

// keyFields are the fields of SOPS's metadata that a decryption with age needs. With others, sops would contact
// a key service or run gpg.
var keyFields = []string{"age", "lastmodified", "mac", "version"}

// decryptValues returns a Secret with its plaintext. sops gets only the ciphertext, without the rules by which
// it has selected the values: they may depend on comments, or match what kustomize has added.
func (s *Decrypter) decryptValues(document, keys []byte) ([]byte, *failure) {
	var secret map[string]any
	_ = json.Unmarshal(document, &secret) // it has been parsed before
	data, _ := secret["data"].(map[string]any)
	stringData, _ := secret["stringData"].(map[string]any)
	metadata, _ := secret[manifest.SOPSField].(map[string]any)

	item := &values{Data: encryptedOf(data), StringData: encryptedOf(stringData)}
	file := item
	if metadata[manifest.SOPSListItem] != nil {
		file = &values{Items: []*values{item}}
	}
	file.Metadata = map[string]any{"encrypted_regex": "."}
	for _, name := range keyFields {
		file.Metadata[name] = metadata[name]
	}

	input, _ := json.Marshal(file) // it has only decoded JSON
	output, failed := s.run(input, keys, "--ignore-mac", "--input-type", "json", "--output-type", "json")
	if failed != nil {
		return nil, failed
	}
	var decrypted values
	if err := json.Unmarshal(output, &decrypted); err != nil || len(decrypted.Items) != len(file.Items) {
		return nil, &failure{cause: "sops prints no JSON", remedy: "install sops 3.8 or newer"}
	}
	if len(decrypted.Items) > 0 {
		decrypted = *decrypted.Items[0]
	}

	maps.Copy(data, decrypted.Data)
	maps.Copy(stringData, decrypted.StringData)
	delete(secret, manifest.SOPSField)
	plaintext, _ := json.Marshal(secret) // as above
	return plaintext, nil
}

func encryptedOf(all map[string]any) map[string]any {
	encrypted := maps.Clone(all)
	maps.DeleteFunc(encrypted, func(_ string, value any) bool {
		text, _ := value.(string)
		return !strings.HasPrefix(text, manifest.CiphertextPrefix)
	})
	return encrypted
}
