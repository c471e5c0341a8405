package backup

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// quiet discards progress.
type quiet struct{}

func (quiet) Step(string)         {}
func (quiet) Begin(string, int64) {}
func (quiet) Add(int64)           {}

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
