// Package helmrecord describes the Secrets in which Helm stores the revisions of a release: their names, their
// encoding, and the labels by which a standalone node tells who has written them.
//
// A revision that a limited user has written is untrusted. The node never acts on its content, but its release
// exists, and owns objects in its own namespace; see [OwnerSelector].
package helmrecord

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// NamePrefix begins the name of each revision's Secret.
	NamePrefix = "sh.helm.release.v1."
	// Selector selects the Secrets of all revisions.
	Selector = "owner=helm"
	// TrustedSelector selects the revisions that only administrators have written.
	TrustedSelector = Selector + ",!" + UntrustedLabel

	// UntrustedLabel is on each revision that a user other than an administrator has written. The embedded API
	// sets it, to the number of the revision.
	UntrustedLabel = "holdfast.dev/untrusted-revision"

	// maxSize limits the JSON of a revision. The largest charts need about a fifth of it, but gzip can
	// fit 750 MiB into a Secret.
	maxSize = 64 << 20
)

// ErrTooLarge is returned by [Decode] for a revision that exceeds the limit.
var ErrTooLarge = fmt.Errorf("the revision is larger than %d MiB unpacked", maxSize>>20)

// IsRevision reports whether Helm may read a Secret as a revision. Helm finds revisions by label and by name.
func IsRevision(secret metav1.Object) bool {
	return secret.GetLabels()["owner"] == "helm" || strings.HasPrefix(secret.GetName(), NamePrefix)
}

// IsUntrusted reports whether a Secret has [UntrustedLabel].
func IsUntrusted(secret metav1.Object) bool {
	_, ok := secret.GetLabels()[UntrustedLabel]
	return ok
}

// OwnerSelector selects the revisions by which a release can own an object in a namespace, which is "" for a
// cluster-scoped object. An untrusted revision counts only where its writer may write: in the release's namespace.
func OwnerSelector(release types.NamespacedName, namespace string) string {
	if namespace == release.Namespace {
		return Selector + ",name=" + release.Name
	}
	return TrustedSelector + ",name=" + release.Name
}

// ReleaseNames returns the releases in whose history Helm may find a Secret. Unless Helm has written the Secret,
// its labels and its name can disagree.
func ReleaseNames(secret metav1.Object) []string {
	var names []string
	if labels := secret.GetLabels(); labels["owner"] == "helm" {
		names = append(names, labels["name"])
	}
	key, hasPrefix := strings.CutPrefix(secret.GetName(), NamePrefix)
	if i := strings.LastIndex(key, ".v"); hasPrefix && i >= 0 {
		names = append(names, key[:i])
	}
	return names
}

// Decode decodes the key "release" of a revision's Secret, which is JSON, compressed with gzip, in base64.
// Numbers lose no digits.
func Decode(data []byte, into any) error { return decode(data, into, maxSize) }

func decode(data []byte, into any, limit int64) error {
	text, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(data)))
	if err != nil {
		return err
	}

	limited := &io.LimitedReader{R: text, N: limit}
	decoder := json.NewDecoder(limited)
	decoder.UseNumber()
	err = decoder.Decode(into)
	if err != nil && limited.N == 0 {
		return ErrTooLarge
	}
	return err
}

// Encode is the inverse of [Decode].
func Encode(revision any) ([]byte, error) {
	var compressed bytes.Buffer
	w, err := gzip.NewWriterLevel(&compressed, gzip.BestCompression) // Helm uses this level too, so the revision fits a Secret.
	if err != nil {
		return nil, err
	}
	if err := errors.Join(json.NewEncoder(w).Encode(revision), w.Close()); err != nil {
		return nil, err
	}
	return base64.StdEncoding.AppendEncode(nil, compressed.Bytes()), nil
}
