// Package helmrecord describes the Secrets in which Helm stores the revisions of a release: their names, their
// encoding, and the labels by which a standalone node tells who has written them.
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
)

const (
	// NamePrefix begins the name of each revision's Secret.
	NamePrefix = "sh.helm.release.v1."
	// Selector selects the Secrets of all revisions.
	Selector = "owner=helm"
	// TrustedSelector selects the revisions that only administrators have written.
	TrustedSelector = Selector + ",!" + UntrustedLabel

	// ChartLabel is on the revisions of a release that a HelmChart manages.
	ChartLabel = "holdfast.dev/chart"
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

// IsManaged reports whether a Secret is a trusted revision of a HelmChart's release.
func IsManaged(secret metav1.Object) bool {
	return IsRevision(secret) && !IsUntrusted(secret) && secret.GetLabels()[ChartLabel] != ""
}

// Decode decodes the key "release" of a revision's Secret, which is JSON, compressed with gzip, in base64.
// Numbers lose no digits.
func Decode(data []byte, into any) error {
	text, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(data)))
	if err != nil {
		return err
	}

	limited := &io.LimitedReader{R: text, N: maxSize}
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
