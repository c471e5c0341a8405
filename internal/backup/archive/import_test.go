package archive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A tar.Reader alone accepts a stream that stops between two entries.
func TestTruncatedExport(t *testing.T) {
	var whole bytes.Buffer
	w := tar.NewWriter(&whole)
	for _, name := range []string{"a", "b"} {
		testkit.Must(t, w.WriteHeader(&tar.Header{Name: name, Size: 600}))
		_, err := w.Write(make([]byte, 600))
		testkit.Must(t, err)
	}
	testkit.Must(t, w.Close())
	for size := range whole.Len() + 1 {
		stream := newExportStream(bytes.NewReader(whole.Bytes()[:size]))
		var err error
		for err == nil {
			if _, err = stream.Next(); err == nil {
				_, err = io.Copy(io.Discard, stream)
			}
		}
		want := errTruncated
		if size == whole.Len() {
			want = io.EOF
		}
		if !errors.Is(err, want) {
			t.Fatalf("%d of %d bytes: got %v, want %v", size, whole.Len(), err, want)
		}
	}
}

func TestDataAfterTheEndOfAnExport(t *testing.T) {
	var one bytes.Buffer
	w := tar.NewWriter(&one)
	testkit.Must(t, w.WriteHeader(&tar.Header{Name: "a"}))
	testkit.Must(t, w.Close())
	padded := append(one.Bytes(), make([]byte, 10240)...)
	for want, input := range map[error][]byte{io.EOF: padded, errTrailingData: bytes.Repeat(padded, 2)} {
		stream := newExportStream(bytes.NewReader(input))
		_, err := stream.Next()
		testkit.Must(t, err)
		if _, err := stream.Next(); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestCompressedImport(t *testing.T) {
	read := func(input []byte) (content []byte, _ error) {
		source := &ImportSource{Input: bytes.NewReader(input)}
		defer source.Close()
		stream, err := source.Volume(t.Context(), "")
		for err == nil {
			if _, err = stream.Next(); err == nil {
				content, err = io.ReadAll(stream)
			}
		}
		return content, err
	}
	zstdWriter, err := zstd.NewWriter(nil)
	testkit.Must(t, err)
	for name, compressor := range map[string]interface {
		io.WriteCloser
		Reset(io.Writer)
	}{"gzip": gzip.NewWriter(nil), "zstd": zstdWriter} {
		var whole bytes.Buffer
		compressor.Reset(&whole)
		w := tar.NewWriter(compressor)
		testkit.Must(t, w.WriteHeader(&tar.Header{Name: "a", Size: 4}))
		_, err := w.Write([]byte("note"))
		testkit.Must(t, err)
		testkit.Must(t, w.Close())
		testkit.Must(t, compressor.Close())

		if content, err := read(whole.Bytes()); string(content) != "note" || !errors.Is(err, io.EOF) {
			t.Errorf("%s: got %q, %v", name, content, err)
		}
		for size := range whole.Len() {
			if _, err := read(whole.Bytes()[:size]); errors.Is(err, io.EOF) {
				t.Errorf("%s: %d of %d bytes were accepted", name, size, whole.Len())
			}
		}
		whole.Bytes()[whole.Len()-1] ^= 1
		if _, err := read(whole.Bytes()); errors.Is(err, io.EOF) {
			t.Errorf("%s: a damaged trailer was accepted", name)
		}
	}
	if _, err := read([]byte(xzMagic)); !errors.Is(err, errNotTar) {
		t.Errorf("xz: got %v", err)
	}
}
