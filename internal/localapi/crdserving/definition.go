package crdserving

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/klauspost/compress/gzip"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Definition is one revision of a CustomResourceDefinition, with its spec compressed. Its exported
// fields never change.
type Definition struct {
	Name, Group string
	// Versions are the names of the served versions.
	Versions []string
	// Digest identifies the content of the spec. A generation does not: after a restore, the same
	// number may stand for another spec.
	Digest string

	uid           types.UID
	acceptedNames apiextensionsv1.CustomResourceDefinitionNames
	spec          []byte // protobuf, compressed
	// placeholder replaces the schema of each version in the informer.
	placeholder *apiextensionsv1.CustomResourceValidation

	mu      sync.Mutex   // guards the fields below
	handler *fullHandler // nil while unused
	idle    *time.Timer  // releases handler
}

func newDefinition(crd *apiextensionsv1.CustomResourceDefinition) (*Definition, error) {
	spec, err := crd.Spec.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encode the definition %s: %w", crd.Name, err)
	}

	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err = w.Write(spec)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, fmt.Errorf("compress the definition %s: %w", crd.Name, err)
	}

	sum := sha256.Sum256(spec)
	d := &Definition{
		Name: crd.Name, Group: crd.Spec.Group, Digest: hex.EncodeToString(sum[:]),
		uid: crd.UID, acceptedNames: crd.Status.AcceptedNames, spec: bytes.Clone(compressed.Bytes()),
	}
	for _, v := range crd.Spec.Versions {
		if v.Served {
			d.Versions = append(d.Versions, v.Name)
		}
	}

	// With the digest, the shared handler notices a new schema and ends the watches of the old schema.
	d.placeholder = &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: &apiextensionsv1.JSONSchemaProps{
		Type: "object", XPreserveUnknownFields: new(true), Description: d.Digest,
	}}
	return d, nil
}

// Unpack returns a new copy of the definition with its schemas, and without conditions.
func (d *Definition) Unpack() (*apiextensionsv1.CustomResourceDefinition, error) {
	r, err := gzip.NewReader(bytes.NewReader(d.spec))
	if err != nil {
		return nil, fmt.Errorf("decompress the definition %s: %w", d.Name, err)
	}
	spec, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("decompress the definition %s: %w", d.Name, err)
	}
	crd := &apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: d.Name, UID: d.uid},
		Status:     apiextensionsv1.CustomResourceDefinitionStatus{AcceptedNames: d.acceptedNames},
	}
	if err := crd.Spec.Unmarshal(spec); err != nil {
		return nil, fmt.Errorf("decode the definition %s: %w", d.Name, err)
	}
	return crd, nil
}
