package ociimage

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// BuildIndex writes an OCI layout in which ref names one image for several architectures. Each of
// the images needs an Arch; their Refs are not used.
func BuildIndex(w io.Writer, ref string, images []Image) error {
	tw := tar.NewWriter(w)
	var manifests []v1.Descriptor
	for _, img := range images {
		manifest, err := writeImage(tw, img)
		if err != nil {
			return fmt.Errorf("build image %s for %s: %w", ref, img.Arch, err)
		}
		manifests = append(manifests, manifest)
	}

	index, err := json.Marshal(v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex, Manifests: manifests})
	if err != nil {
		return err
	}

	digest, size, err := v1.SHA256(bytes.NewReader(index))
	if err != nil {
		return err
	}

	top, err := json.Marshal(v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex, Manifests: []v1.Descriptor{{
		MediaType: types.OCIImageIndex, Digest: digest, Size: size,
		Annotations: map[string]string{nameAnnotations[0]: ref, nameAnnotations[1]: ref},
	}}})
	if err != nil {
		return err
	}
	if err := writeBlobs(tw, []blob{{blobPath(digest), index}, {"index.json", top}, {"oci-layout", []byte(layoutVersion)}}); err != nil {
		return err
	}
	return tw.Close()
}

// writeImage writes the blobs of an image and returns the descriptor of its manifest.
func writeImage(tw *tar.Writer, img Image) (v1.Descriptor, error) {
	built, err := assemble(img)
	if err != nil {
		return v1.Descriptor{}, err
	}
	blobs, err := blobsOf(built)
	if err != nil {
		return v1.Descriptor{}, err
	}
	manifest := blobs[1]
	digest, size, err := v1.SHA256(bytes.NewReader(manifest.data))
	if err != nil {
		return v1.Descriptor{}, err
	}
	return v1.Descriptor{
		MediaType: types.OCIManifestSchema1, Digest: digest, Size: size,
		Platform: &v1.Platform{OS: "linux", Architecture: img.Arch},
	}, writeBlobs(tw, blobs)
}
