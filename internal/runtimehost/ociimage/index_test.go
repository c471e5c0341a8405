package ociimage

import (
	"bytes"
	"io"
	"slices"
	"testing"
)

func TestBuildIndex(t *testing.T) {
	const ref = "holdfast.local/app:1"
	var images []Image
	for _, arch := range []string{"amd64", "arm64"} {
		images = append(images, Image{Refs: []string{ref}, Arch: arch, Files: map[string]File{"/app": {Mode: 0o755, Content: []byte(arch)}}})
	}
	var archive bytes.Buffer
	if err := BuildIndex(&archive, ref, images); err != nil {
		t.Fatal(err)
	}
	for _, img := range images {
		id, err := Build(io.Discard, img)
		if err != nil {
			t.Fatal(err)
		}
		got, err := ReadArchive(bytes.NewReader(archive.Bytes()), img.Arch)
		if err != nil || len(got.Images) != 1 || got.Images[0].Ref != ref || !slices.Equal(got.Images[0].IDs, []string{id}) {
			t.Errorf("%s: got %+v, %v; want %s with ID %s", img.Arch, got, err, ref, id)
		}
	}
	if _, err := ReadArchive(bytes.NewReader(archive.Bytes()), "riscv64"); err == nil {
		t.Error("the archive has an image for riscv64")
	}
}
