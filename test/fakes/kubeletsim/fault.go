package kubeletsim

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Hang is a fault that never responds.
func Hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// Trickle is a fault that sends one byte per second.
func Trickle(w http.ResponseWriter, r *http.Request) {
	for {
		fmt.Fprint(w, "#")
		if http.NewResponseController(w).Flush() != nil || !retry.Sleep(r.Context(), time.Second) {
			return
		}
	}
}

// Endless is a fault that sends valid lines until the client disconnects.
func Endless(w http.ResponseWriter, _ *http.Request) { flood(w, lines()) }

// Huge is a fault that declares and sends a body of 2 GiB.
func Huge(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Length", strconv.FormatInt(2<<30, 10))
	flood(w, lines())
}

// Bomb is like Endless, but compressed to a few thousandths of the size.
func Bomb(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Encoding", "gzip")
	flood(w, compressedLines())
}

// Answer returns a fault that sends the same response to every request.
func Answer(code int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		fmt.Fprint(w, body)
	}
}

func lines() []byte { return []byte(strings.Repeat("node_memory_working_set_bytes 1\n", 1024)) }

// compressedLines is one member of a gzip stream, which may have any number.
var compressedLines = sync.OnceValue(func() []byte {
	var member bytes.Buffer
	compressor := gzip.NewWriter(&member)
	_, _ = compressor.Write(lines()) // in-memory writes cannot fail
	_ = compressor.Close()
	return member.Bytes()
})

func flood(w io.Writer, piece []byte) {
	for {
		if _, err := w.Write(piece); err != nil {
			return
		}
	}
}
