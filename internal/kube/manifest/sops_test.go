package manifest

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	encryptedText = `"ENC[AES256_GCM,data:aGk=,iv:aXY=,tag:dGFn,type:str]"`
	sopsMetadata  = "sops: {age: [{recipient: age1, enc: text}], encrypted_regex: ^(data|stringData)$}\n"
	secretHeader  = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"

	configMapHeader = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: db}\n"
)

func TestEncryptedSecretsAreCheckedWithoutKey(t *testing.T) {
	values := "stringData: {a: " + encryptedText + "}\n"
	for _, test := range []struct {
		name, text string
		want       string // the first problem, or "" if there is none
	}{
		{"both fields", secretHeader + values + "data: {b: " + encryptedText + ", c: ''}\n" + sopsMetadata, ""},
		{"pull secret", secretHeader + "type: kubernetes.io/dockerconfigjson\ndata: {.dockerconfigjson: " + encryptedText + "}\n" + sopsMetadata, ""},
		{"missing key of its type", secretHeader + "type: kubernetes.io/tls\n" + values + sopsMetadata, "tls.crt"},
		{"misspelled field", secretHeader + "immutible: true\n" + values + sopsMetadata, "immutible"},
		{"encrypted as a whole", "apiVersion: " + encryptedText + "\nkind: " + encryptedText + "\n" + sopsMetadata, "--encrypted-regex"},
		{"encrypted name", "apiVersion: v1\nkind: Secret\nmetadata: {name: " + encryptedText + "}\n" + sopsMetadata, "metadata: is encrypted"},
		{"another kind", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: db}\n" + sopsMetadata, "only Secrets"},
		{"ciphertext in a ConfigMap", configMapHeader + "data: {a: " + encryptedText + "}\n", "data.a: is SOPS ciphertext"},
		{"an encrypted file in a ConfigMap", configMapHeader + "data: {a.yaml: 'a: " + encryptedText + "'}\n", ""},
		{"PGP only", secretHeader + values + "sops: {pgp: [{fp: AB}]}\n", "age key"},
		{"metadata of another shape", secretHeader + values + "sops: text\n", "age key"},
		{"number", secretHeader + strings.Replace(values, "type:str", "type:int", 1) + sopsMetadata, "not a string"},
		{"added plaintext", secretHeader + "stringData: {a: hunter2}\n" + sopsMetadata, "is not encrypted"},
		{"cut value", secretHeader + "stringData: {a: 'ENC[AES256_GCM,data:aG'}\n" + sopsMetadata, "damaged"},
		{"no metadata", secretHeader + values, "would not be decrypted"},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := New().WithAllKinds([]Kind{}).Parse("db.yaml", []byte(test.text))
			got := ""
			if len(r.Problems) > 0 {
				got = r.Problems[0].String()
			}
			if (got == "") != (test.want == "") || !strings.Contains(got, test.want) || strings.Contains(got, "hunter2") {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestCiphertextIsNoValue(t *testing.T) {
	text := []byte(secretHeader + "stringData: {a: " + encryptedText + "}\n" + sopsMetadata)
	parser := New().WithAllKinds([]Kind{})
	d := parser.Parse("db.yaml", text).Documents[0]
	if !d.IsEncrypted() || !strings.Contains(string(d.Written), encryptedText) {
		t.Errorf("got %s, want the ciphertext", d.Written)
	}
	restored, err := parser.Restore(d.File, d.Line, d.Written)
	if diff := cmp.Diff(restored.Object, d.Object); err != nil || diff != "" || !restored.Equal(d) {
		t.Errorf("restored: %v (-got +want):\n%s", err, diff)
	}

	if r := New().Parse("db.yaml", text); len(r.Documents) > 0 {
		t.Error("a source of static pods accepts an encrypted Secret")
	}
	file := base64.StdEncoding.EncodeToString([]byte("password: " + encryptedText + "\n"))
	if r := parser.ParseGenerated("kustomization.yaml", []byte(secretHeader+"data: {config: "+file+"}\n")); len(r.Documents) > 0 {
		t.Error("a generator makes an encrypted file a value")
	}
}
