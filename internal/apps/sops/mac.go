package sops

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A verdict caches the verification of a MAC.
type verdict struct {
	inputs [sha256.Size]byte // the digest of the MAC and its file
	valid  bool
}

func wrongMAC() *failure {
	return &failure{
		cause:     "the file was edited without sops, and a value may be missing (MAC mismatch)",
		remedy:    `restore the file, or review it with "sops --ignore-mac FILE" and save a change`,
		isLasting: true, modified: true,
	}
}

// Warnings returns a warning for each document that has been accepted despite a wrong MAC.
func (s *Decrypter) Warnings(documents []manifest.Document) []health.Problem {
	var warnings []health.Problem
	for _, d := range documents {
		if failed := s.verify(d); failed != nil && failed.modified {
			p := d.Problem(manifest.ReasonDecryption, manifest.SOPSField, failed.cause, failed.remedy+"; security.sopsRequireMAC rejects such files")
			p.Code = health.SecretModified
			p.Severity = health.Warning
			warnings = append(warnings, p)
		}
	}
	return warnings
}

// verify checks the MAC of the file that a document was read from, if that file is at hand.
func (s *Decrypter) verify(d manifest.Document) *failure {
	file := d.EncryptedFile()
	if file == nil {
		return nil
	}
	var secret values
	_ = json.Unmarshal(d.Written, &secret) // it has been parsed before
	mac, _ := secret.Metadata["mac"].(string)
	inputs := sha256.Sum256(append([]byte(mac), file...))

	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok := s.verdictLocked(inputs)
	if !ok {
		failed := s.checkMAC(file, mac)
		if failed != nil && !failed.modified {
			return failed
		}
		v = verdict{inputs, failed == nil}
	}
	s.verdicts[d.Key] = v
	if !v.valid {
		return wrongMAC()
	}
	return nil
}

// verdictLocked finds the verdict of any Secret of the same file.
func (s *Decrypter) verdictLocked(inputs [sha256.Size]byte) (verdict, bool) {
	for _, v := range s.verdicts {
		if v.inputs == inputs {
			return v, true
		}
	}
	return verdict{}, false
}

func (s *Decrypter) checkMAC(file []byte, mac string) *failure {
	keys, failed := s.keys()
	if failed != nil {
		return failed
	}
	covered, err := coveredBy(mac, file)
	if err != nil {
		return wrongMAC() // sops writes valid YAML
	}
	_, failed = s.run(covered, keys, "--input-type", "yaml", "--output-type", "yaml")
	return failed
}

// selectorFields are the fields of SOPS's metadata that say which values are encrypted and authenticated.
var selectorFields = []string{
	"encrypted_regex", "encrypted_suffix", "encrypted_comment_regex",
	"unencrypted_regex", "unencrypted_suffix", "unencrypted_comment_regex", "mac_only_encrypted",
}

// coveredBy returns the documents of a file that have a MAC, with only keyFields and selectorFields in their
// metadata. The file may be a concatenation of several files.
func coveredBy(mac string, file []byte) ([]byte, error) {
	var covered bytes.Buffer
	encoder := yaml.NewEncoder(&covered)
	decoder := yaml.NewDecoder(bytes.NewReader(textfile.DecodeVerbatim(file)))
	for {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		metadata := member(document.Content[0], manifest.SOPSField)
		if value := member(metadata, "mac"); value == nil || value.Value != mac {
			continue
		}

		var retained []*yaml.Node
		for _, name := range slices.Concat(keyFields, selectorFields) {
			if value := member(metadata, name); value != nil {
				retained = append(retained, &yaml.Node{Kind: yaml.ScalarNode, Value: name}, value)
			}
		}
		metadata.Content = retained
		if err := encoder.Encode(&document); err != nil {
			return nil, err
		}
	}
	err := encoder.Close()
	return covered.Bytes(), err
}

// member returns the value of a key, or nil.
func member(mapping *yaml.Node, key string) *yaml.Node {
	if mapping == nil || mapping.Kind != yaml.MappingNode {
		return nil
	}
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			return pair[1]
		}
	}
	return nil
}
