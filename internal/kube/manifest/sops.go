package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// SOPS replaces each value that it encrypts with a text that begins with CiphertextPrefix, and adds the
// field SOPSField to the document.
const (
	CiphertextPrefix = "ENC[AES256_GCM,"
	SOPSField        = "sops"
)

// ciphertext matches a value that SOPS has encrypted. Its group is the type of the plaintext.
var ciphertext = regexp.MustCompile(`^ENC\[AES256_GCM,data:[^,]*,iv:[^,]+,tag:[^,]+,type:(\w+)\]$`)

const (
	encryptValuesHint = "encrypt only the values: sops --encrypt --encrypted-regex '^(data|stringData)$'"
	moveToSecretHint  = "move the confidential values to a Secret in a file of its own"
	editHint          = `edit the file only with "sops FILE"`
)

// valueFields are the fields of a Secret that may be encrypted.
var valueFields = []string{"data", "stringData"}

func isSecret(key Key) bool { return key.Group == "" && key.Kind == "Secret" }

// IsEncrypted reports whether the document is a Secret that SOPS has encrypted. Written then has the
// ciphertext. Object has the Secret's keys, each with a placeholder that changes when its ciphertext does.
func (d Document) IsEncrypted() bool {
	if !isSecret(d.Key) || !bytes.Contains(d.Written, []byte(`"`+SOPSField+`"`)) {
		return false
	}
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(d.Written, &fields) // it has been parsed before
	return fields[SOPSField] != nil
}

// hasEncryptedType reports whether the apiVersion or kind is ciphertext, and records a problem if so.
// By default, SOPS encrypts every value of a document.
func (d *decoder) hasEncryptedType(root *value) bool {
	for _, field := range []string{"apiVersion", "kind"} {
		if strings.HasPrefix(root.str(field), CiphertextPrefix) {
			d.reportAt(root, field, "is encrypted", encryptValuesHint)
			return true
		}
	}
	return false
}

func (d *decoder) reportAt(root *value, path, message string, hint shellword.Remedy) {
	line, col := d.positionsOf(root).locate(path)
	d.report(line, col, ReasonInvalid, path, message, "", hint)
}

// checkEncrypted reports what prevents a node from decrypting a built-in object that has SOPSField. It needs
// no key.
func (d *decoder) checkEncrypted(root *value) {
	switch {
	case !isSecret(d.key):
		d.reportAt(root, SOPSField, "only Secrets are decrypted", moveToSecretHint)
		return
	case d.parser.extraKinds == nil:
		d.reportAt(root, SOPSField, "this source does not decrypt Secrets", "use the manifest directory or repository of a standalone node")
		return
	}

	metadata := root.get(SOPSField)
	if recipients := metadata.get("age"); recipients == nil || len(recipients.items) == 0 {
		d.reportAt(root, SOPSField, "is not encrypted for an age key", "encrypt it with sops --age RECIPIENT; other keys and key groups are not supported")
	}
	for _, field := range root.fields {
		switch {
		case field.name == SOPSField:
		case slices.Contains(valueFields, field.name):
			d.checkEncryptedValues(root, field, metadata.str("encrypted_regex"))
		case hasCiphertext(field.value):
			d.key.Name = "" // the name and the namespace may be ciphertext
			d.key.Namespace = ""
			d.reportAt(root, field.name, "is encrypted", encryptValuesHint)
		}
	}
}

// checkEncryptedValues checks data or stringData. pattern selects the fields that SOPS has encrypted.
func (d *decoder) checkEncryptedValues(root *value, field member, pattern string) {
	isSelected, _ := regexp.MatchString(pattern, field.name) // sops reports an invalid pattern
	encryptsAll := pattern != "" && isSelected
	for _, entry := range field.value.fields {
		path := child(field.name, entry.name)
		text, _ := entry.value.data.(string)
		match := ciphertext.FindStringSubmatch(text)
		switch {
		case match != nil && match[1] != "str":
			d.reportAt(root, path, "the encrypted value is not a string", "put it in quotes; "+editHint)
		case match != nil, text == "": // SOPS leaves an empty value as it is
		case strings.HasPrefix(text, CiphertextPrefix):
			d.reportAt(root, path, "the encrypted value is damaged", "restore the file; "+editHint)
		case encryptsAll:
			d.reportAt(root, path, "is not encrypted, unlike the file", "remove it; "+editHint)
		}
	}
}

func hasCiphertext(v *value) bool {
	text, _ := v.data.(string)
	return strings.HasPrefix(text, CiphertextPrefix) ||
		slices.ContainsFunc(v.items, hasCiphertext) ||
		slices.ContainsFunc(v.fields, func(m member) bool { return hasCiphertext(m.value) })
}

// withPlaceholders returns a copy of an encrypted Secret without SOPSField and without ciphertext, so that
// it can be validated and compared like any other.
func withPlaceholders(root *value) *value {
	plain := root.without(SOPSField)
	for i, field := range plain.fields {
		if slices.Contains(valueFields, field.name) {
			plain.fields[i].value = placeholdersOf(field)
		}
	}
	return plain
}

// placeholdersOf returns a copy of the value of data or stringData, with each ciphertext replaced.
func placeholdersOf(field member) *value {
	values := *field.value
	values.fields = slices.Clone(values.fields)
	for i, entry := range values.fields {
		text, _ := entry.value.data.(string)
		if !ciphertext.MatchString(text) {
			continue
		}
		// The placeholder is a JSON object, because the value of a pull secret must be one.
		placeholder := fmt.Sprintf(`{"encrypted":"%x"}`, sha256.Sum256([]byte(text)))
		if field.name == "data" {
			placeholder = base64.StdEncoding.EncodeToString([]byte(placeholder))
		}
		values.fields[i].value = &value{line: entry.value.line, col: entry.value.col, data: placeholder, text: placeholder}
	}
	return &values
}

const strayMessage = "is SOPS ciphertext that would not be decrypted"

// strayCiphertext returns a problem for each value of a Secret that isCiphertext accepts. No node would
// decrypt such a value.
func strayCiphertext(d Document, isCiphertext func(value []byte) bool, hint shellword.Remedy) []Problem {
	secret, ok := d.Object.(*corev1.Secret)
	if !ok {
		return nil
	}
	var problems []Problem
	check := func(field, name string, value []byte) {
		if isCiphertext(value) {
			problems = append(problems, d.Problem(ReasonInvalid, child(field, name), strayMessage, hint))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(secret.Data)) {
		check("data", name, secret.Data[name])
	}
	for _, name := range slices.Sorted(maps.Keys(secret.StringData)) {
		check("stringData", name, []byte(secret.StringData[name]))
	}
	return problems
}

// checkPlainSecret reports the encrypted values of a Secret that has lost its SOPSField.
func checkPlainSecret(d Document) []Problem {
	return strayCiphertext(d, ciphertext.Match, "encrypt a whole Secret manifest with SOPS, and retain its field sops")
}

// checkConfigMap reports the values of a ConfigMap that are ciphertext, as when a generator reads an encrypted
// env file. A value may be a whole encrypted file, which an application can decrypt by itself.
func checkConfigMap(d Document) []Problem {
	configMap, ok := d.Object.(*corev1.ConfigMap)
	if !ok {
		return nil
	}
	var problems []Problem
	for name, text := range configMap.Data {
		if ciphertext.MatchString(text) {
			problems = append(problems, d.Problem(ReasonInvalid, child("data", name), strayMessage, moveToSecretHint))
		}
	}
	slices.SortFunc(problems, func(a, b Problem) int { return strings.Compare(a.Field, b.Field) })
	return problems
}

// HasCiphertext reports whether SOPS has encrypted any value of the document as it was written.
func (d Document) HasCiphertext() bool {
	if !bytes.Contains(d.Written, []byte(CiphertextPrefix)) {
		return false
	}
	root, problems := jsonTree(d.Written)
	return len(problems) == 0 && hasCiphertext(root)
}

// checkGeneratedSecret reports the values that a generator has read from encrypted files.
func checkGeneratedSecret(d Document) []Problem {
	isEncryptedFile := func(value []byte) bool { return bytes.Contains(value, []byte(CiphertextPrefix)) }
	return strayCiphertext(d, isEncryptedFile, "the files of a secretGenerator are not decrypted: list an encrypted Secret manifest under resources")
}
