package respond

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
)

// chunkSize is how many bytes a Body buffers before writing. It is also kube-apiserver's threshold
// for compression.
const chunkSize = 128 << 10

var (
	bodies      = sync.Pool{New: func() any { return new(Body) }}
	compressors = sync.Pool{New: func() any {
		w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // fails only for an invalid level
		return w
	}}
)

// A Body streams a 200 response as it is built, so it uses one chunk of memory regardless of its
// size. It is not safe for concurrent use.
type Body struct {
	// Buf holds the unsent bytes. Append to it and call Spill regularly.
	Buf []byte

	w        http.ResponseWriter
	compress bool
	out      io.Writer // w or a compressor; nil until the first chunk
}

// NewBody begins the response to r. The caller must Close it.
func NewBody(w http.ResponseWriter, r *http.Request, contentType string) *Body {
	w.Header().Set("Content-Type", contentType)
	b := bodies.Get().(*Body)
	b.w = w
	for encoding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		b.compress = b.compress || strings.TrimSpace(encoding) == "gzip"
	}
	return b
}

// Spill sends Buf if it contains a full chunk. It returns false if the client has disconnected.
func (b *Body) Spill() bool {
	if len(b.Buf) <= chunkSize {
		return true
	}
	if b.out == nil {
		b.out = b.w
		if b.compress {
			b.w.Header().Set("Content-Encoding", "gzip")
			b.w.Header().Add("Vary", "Accept-Encoding")
			compressor := compressors.Get().(*gzip.Writer)
			compressor.Reset(b.w)
			b.out = compressor
		}
	}
	_, err := b.out.Write(b.Buf)
	b.Buf = b.Buf[:0]
	return err == nil
}

// Close sends the rest. The Body must not be used afterwards.
func (b *Body) Close() {
	b.Spill()
	if b.out == nil {
		b.w.Header().Set("Content-Length", strconv.Itoa(len(b.Buf)))
		b.out = b.w
	}
	_, _ = b.out.Write(b.Buf)
	if compressor, ok := b.out.(*gzip.Writer); ok {
		_ = compressor.Close()
		compressors.Put(compressor)
	}
	*b = Body{Buf: b.Buf[:0]}
	bodies.Put(b)
}
