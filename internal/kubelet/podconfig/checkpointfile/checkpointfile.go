// Package checkpointfile defines the format of checkpoint files, each of which contains one object.
//
// A file consists of a one-line JSON header followed by the object's JSON. Without a key, the
// header contains the object's SHA-256 to detect corruption. With a key, the object is encrypted with
// AES-256-GCM under a random nonce. Its kind, namespace and name are authenticated too, so that a
// file cannot be passed off as another object's, but remain readable so that an operator can
// identify the file.
//
// The package does no I/O and is safe for concurrent use.
package checkpointfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
)

// version is the version of the format.
const version = 1

// magic identifies checkpoint files.
const magic = "holdfast checkpoint"

// MaxSize is the maximum file size in bytes, more than twice the API server's limit for one object.
const MaxSize = 4 << 20

// maxHeader is the maximum header size in bytes. Each name in it has at most 253 bytes.
const maxHeader = 4 << 10

var (
	// ErrDamaged is returned for a corrupt file.
	ErrDamaged = errors.New("the file is damaged")
	// ErrKey is returned for a file that was encrypted with a different key.
	ErrKey = errors.New("the file is encrypted with a different key than the configured one")
	// ErrNoKey is returned for an encrypted file when no key is configured.
	ErrNoKey = errors.New("the file is encrypted, and no key is configured")
	// ErrPlain is returned for an unencrypted file when a key is configured. Such a file is not
	// authenticated.
	ErrPlain = errors.New("the file is not encrypted, and a key is configured")
	// ErrNewer is returned for a file written by a newer release.
	ErrNewer = errors.New("the file was written by a newer release")
)

// A Kind is the type of object in a file.
type Kind string

// The kinds. Their values are part of the file format.
const (
	Pod              Kind = "Pod"
	ConfigMap        Kind = "ConfigMap"
	Secret           Kind = "Secret"
	Claim            Kind = "PersistentVolumeClaim"
	PersistentVolume Kind = "PersistentVolume"
	CSIDriver        Kind = "CSIDriver"
	RuntimeClass     Kind = "RuntimeClass"
	TrustBundles     Kind = "ClusterTrustBundle" // all bundles in one file, without a name
	Token            Kind = "Token"              // a service account token for one pod
	Services         Kind = "Services"           // the services of one namespace
	Node             Kind = "Node"               // this node
	LastContact      Kind = "Answer"             // when the API server last responded
)

// A Key identifies the object in a file.
type Key struct {
	Kind            Kind
	Namespace, Name string
}

// String formats the key for messages.
func (k Key) String() string {
	name, _, _ := strings.Cut(k.Name, "/")
	switch {
	case k.Kind == Token:
		return "Token of the pod with UID " + k.Owner()
	case k.Namespace == "":
		return strings.TrimSpace(string(k.Kind) + " " + name)
	}
	return strings.TrimSuffix(string(k.Kind)+" "+k.Namespace+"/"+name, "/")
}

// File returns the object's file name. It is a hash, because an API name alone can reach the length
// limit for file names.
func (k Key) File() string {
	sum := sha256.Sum256(k.identity())
	return strings.ToLower(string(k.Kind)) + "-" + hex.EncodeToString(sum[:16]) + Suffix
}

// Suffix is the extension of all checkpoint files.
const Suffix = ".checkpoint"

// identity returns the additional authenticated data for the object.
func (k Key) identity() []byte {
	return []byte(magic + "\x00" + string(k.Kind) + "\x00" + k.Namespace + "\x00" + k.Name)
}

// PodKey returns a pod's key. It includes the UID, because two pods can briefly share a name.
func PodKey(namespace, name, uid string) Key {
	return Key{Pod, namespace, name + "/" + uid}
}

// TokenKey returns the key of the token issued for a request.
func TokenKey(namespace, account string, request *authenticationv1.TokenRequest) Key {
	var seconds int64
	if request.Spec.ExpirationSeconds != nil {
		seconds = *request.Spec.ExpirationSeconds
	}
	var bound authenticationv1.BoundObjectReference
	if request.Spec.BoundObjectRef != nil {
		bound = *request.Spec.BoundObjectRef
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d %q %q", account, request.Spec.Audiences, seconds, bound.Kind, bound.Name))
	return Key{Token, namespace, string(bound.UID) + "/" + hex.EncodeToString(sum[:16])}
}

// Owner returns the pod UID in the key of a Pod or a Token, or "".
func (k Key) Owner() string {
	switch k.Kind {
	case Pod:
		_, uid, _ := strings.Cut(k.Name, "/")
		return uid
	case Token:
		uid, _, _ := strings.Cut(k.Name, "/")
		return uid
	default:
		return ""
	}
}

// A File is a checkpoint file read from disk.
type File struct {
	Name   string // the base name
	Key    Key    // from the header; zero if that is unreadable
	Object []byte
	Err    error // non-nil if the file is unusable
}

// header is the first line of a file.
type header struct {
	Magic     string `json:"format"`
	Version   int    `json:"version"`
	Kind      Kind   `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name,omitempty"`
	SHA256    string `json:"sha256,omitempty"` // the object's hash; unencrypted files only
	KeyID     string `json:"keyID,omitempty"`  // encrypted files only
	Nonce     []byte `json:"nonce,omitempty"`  // encrypted files only
}

// Encode returns the file contents for an object. c is nil if no key is configured.
func Encode(key Key, object []byte, c *Cipher) ([]byte, error) {
	h := header{Magic: magic, Version: version, Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
	body := object
	if c == nil {
		sum := sha256.Sum256(object)
		h.SHA256 = hex.EncodeToString(sum[:])
	} else {
		h.KeyID = c.id
		h.Nonce, body = c.seal(key, object)
	}
	line, err := json.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", key, err)
	}
	size := len(line) + 1 + len(body)
	if len(line) > maxHeader || size > MaxSize {
		return nil, fmt.Errorf("encode %s: size of %d bytes exceeds the limit", key, size)
	}
	return slices.Concat(line, []byte{'\n'}, body), nil
}

// Decode parses a file. On error, key is the unverified key from the header, if that was readable.
// Errors match one of this package's sentinels.
func Decode(data []byte, c *Cipher) (key Key, object []byte, err error) {
	line, body, found := bytes.Cut(data, []byte{'\n'})
	tooLarge := len(line) > maxHeader || len(data) > MaxSize
	if !found || tooLarge {
		return Key{}, nil, ErrDamaged
	}
	var h header
	if err := json.Unmarshal(line, &h); err != nil || h.Magic != magic {
		return Key{}, nil, ErrDamaged
	}

	key = Key{h.Kind, h.Namespace, h.Name}
	encrypted := h.KeyID != ""
	switch {
	case h.Version > version:
		return key, nil, ErrNewer
	case h.Version != version:
		return key, nil, ErrDamaged
	case encrypted && c == nil:
		return key, nil, ErrNoKey
	case encrypted && h.KeyID != c.id:
		return key, nil, ErrKey
	case encrypted:
		object, err = c.open(key, h.Nonce, body)
		return key, object, err
	case c != nil:
		return key, nil, ErrPlain
	}

	if sum := sha256.Sum256(body); hex.EncodeToString(sum[:]) != h.SHA256 {
		return key, nil, ErrDamaged
	}
	return key, body, nil
}
