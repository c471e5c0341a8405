package keyring

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// A state file is a JSON object whose lists contain saved manifests. An entry is one element of such a
// list. Only the following members of an entry are sealed (encrypted). The rest remains readable, so
// that pods can be restored without the key.
const (
	// documentMember contains an API object. It is sealed if the object is a Secret.
	documentMember = "written"
	// bodyMember contains the response that documents came from. It is sealed if any document is a
	// Secret.
	bodyMember = "body"
)

// LoadState is [statefile.Load] for a file that may have Secrets. See [ReadState].
func LoadState[T any](path string, newest int) (T, error) {
	data, err := ReadState(path)
	if err != nil {
		var zero T
		return zero, err
	}
	return statefile.Decode[T](path, data, newest)
}

// SaveState is [statefile.Save] for a value that may have Secrets. See [WriteState].
func SaveState(path string, value any) error {
	data, err := statefile.Encode(path, value)
	if err != nil {
		return err
	}
	return WriteState(path, data)
}

// SaveSpliced is [SaveState] for a value with placeholders. splice returns the parts of the complete file.
func SaveSpliced(path string, value any, splice func(encoded []byte) [][]byte) error {
	data, err := statefile.Encode(path, value)
	if err != nil {
		return err
	}
	return WriteState(path, splice(data)...)
}

// ReadState reads a state file and decrypts its Secrets. It omits the entries that it cannot
// decrypt, for example because the key file is missing.
func ReadState(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil || !bytes.Contains(data, []byte(Prefix)) {
		return data, err
	}
	s, ok := decodeState(data)
	if !ok {
		return data, nil // the caller reports the damage
	}
	// Errors are ignored here, because the node reports an unusable key as a problem of its own.
	settings, _ := ReadSettings(filepath.Dir(path))
	keys, _ := Load(settings.KeyFile)
	_ = s.open(keys)
	return s.encode()
}

// WriteState replaces a state file atomically, with mode 0600, and encrypts its Secrets if the
// settings of its directory say so. With encryption on, it fails while the key file is unusable, even
// if the content, which is given in consecutive parts, has no Secret. The write would otherwise erase the
// entries that ReadState omitted.
func WriteState(path string, parts ...[]byte) error {
	return withLock(filepath.Dir(path), func() error {
		settings, err := ReadSettings(filepath.Dir(path))
		if err != nil {
			return err
		}
		if settings.Encrypts() {
			keys, err := Load(settings.KeyFile)
			if err != nil {
				return fmt.Errorf("write %s: %w", path, err)
			}
			if s, ok := decodeState(slices.Concat(parts...)); ok && s.hasPlaintext() {
				s.seal(keys)
				sealed, err := s.encode()
				if err != nil {
					return err
				}
				parts = [][]byte{sealed}
			}
		}
		return atomicfile.WriteFunc(path, 0o600, func(w io.Writer) error {
			buffered := bufio.NewWriterSize(w, 64<<10)
			for _, part := range parts {
				_, _ = buffered.Write(part) // Flush returns the error
			}
			return buffered.Flush()
		})
	})
}

// RewriteState encrypts the Secrets of a state file with the active key, or decrypts them if
// encrypt is false. A file with an entry that cannot be decrypted is left unchanged.
func (r *Keyring) RewriteState(path string, encrypt bool) error {
	return withLock(filepath.Dir(path), func() error {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		s, ok := decodeState(data)
		if !ok {
			return nil
		}
		if err := s.open(r); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if encrypt {
			s.seal(r)
		}
		data, err = s.encode()
		if err != nil {
			return err
		}
		return atomicfile.Write(path, data, 0o600)
	})
}

// HasPlaintext reports whether data is a state file with a Secret that is not encrypted.
func HasPlaintext(data []byte) bool {
	s, ok := decodeState(data)
	return ok && s.hasPlaintext()
}

// SecretSources returns the manifest files, sorted, from which the Secrets in a state file came. It
// needs no key.
func SecretSources(data []byte) []string {
	s, _ := decodeState(data)
	files := map[string]bool{}
	for _, e := range s.entries() {
		_, isSealed := decodeSealed(e[documentMember])
		if !isSealed && !e.isSecret() {
			continue
		}
		var file string
		if err := json.Unmarshal(e["file"], &file); err == nil {
			files[file] = true
		}
	}
	return slices.Sorted(maps.Keys(files))
}

// A state is a state file, decoded only as far as its entries. Documents retain their bytes.
type state struct {
	members map[string]json.RawMessage
	lists   map[string][]entry // the members that are lists of objects
}

type entry map[string]json.RawMessage

func decodeState(data []byte) (s state, ok bool) {
	if json.Unmarshal(data, &s.members) != nil {
		return state{}, false
	}
	s.lists = map[string][]entry{}
	for name, raw := range s.members {
		var list []entry
		if json.Unmarshal(raw, &list) == nil && len(list) > 0 {
			s.lists[name] = list
		}
	}
	return s, true
}

func (s state) encode() ([]byte, error) {
	all := map[string]any{}
	for name, raw := range s.members {
		all[name] = raw
	}
	for name, list := range s.lists {
		all[name] = list
	}
	var data bytes.Buffer
	enc := json.NewEncoder(&data)
	enc.SetEscapeHTML(false) // documents must round-trip byte for byte
	err := enc.Encode(all)
	return data.Bytes(), err
}

func (s state) entries() []entry { return slices.Concat(slices.Collect(maps.Values(s.lists))...) }

func (s state) hasPlaintext() bool { return slices.ContainsFunc(s.entries(), entry.isSecret) }

func (e entry) isSecret() bool { return IsSecret(e[documentMember]) }

// IsSecret reports whether a state file encrypts a document, which is JSON.
func IsSecret(document []byte) bool {
	var object struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
	}
	return json.Unmarshal(document, &object) == nil && object.APIVersion == "v1" && object.Kind == "Secret"
}

func (s state) seal(keys *Keyring) {
	if !s.hasPlaintext() {
		return
	}
	for _, e := range s.entries() {
		if e.isSecret() {
			e[documentMember] = encodeSealed(keys.Seal(e[documentMember]))
		}
		if body, ok := e[bodyMember]; ok {
			e[bodyMember] = encodeSealed(keys.Seal(body))
		}
	}
}

// open decrypts the entries. It removes those that it cannot decrypt, and returns the reasons. keys
// may be nil.
func (s state) open(keys *Keyring) error {
	var errs []error
	for name, list := range s.lists {
		s.lists[name] = slices.DeleteFunc(list, func(e entry) bool {
			err := e.open(keys, documentMember)
			if err == nil {
				err = e.open(keys, bodyMember)
			}
			errs = append(errs, err)
			return err != nil
		})
	}
	return errors.Join(errs...)
}

func (e entry) open(keys *Keyring, member string) (err error) {
	sealed, ok := decodeSealed(e[member])
	if !ok {
		return nil
	}
	if keys == nil {
		return errors.New("no key")
	}
	e[member], err = keys.Open(sealed)
	return err
}

// encodeSealed returns a sealed value as a JSON string. Its prefix and key ID stay readable.
func encodeSealed(sealed []byte) json.RawMessage {
	id, rest, _ := Cut(sealed)
	return fmt.Appendf(nil, `"%s%s:%s"`, Prefix, id, base64.StdEncoding.EncodeToString(rest))
}

func decodeSealed(raw json.RawMessage) (sealed []byte, ok bool) {
	id, text, ok := Cut(bytes.Trim(raw, `"`))
	if !ok {
		return nil, false
	}
	sealed, err := base64.StdEncoding.AppendDecode([]byte(Prefix+id+":"), text)
	return sealed, err == nil
}
