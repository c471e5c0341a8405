package kubeletsim

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/retry"
)

// Hang is a fault: no answer comes.
func Hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// Trickle is a fault: one byte comes every second.
func Trickle(w http.ResponseWriter, r *http.Request) {
	for {
		fmt.Fprint(w, "#")
		if http.NewResponseController(w).Flush() != nil || !retry.Sleep(r.Context(), time.Second) {
			return
		}
	}
}

// Endless is a fault: valid lines come until the client hangs up.
func Endless(w http.ResponseWriter, _ *http.Request) { flood(w) }

// Huge is a fault: 2 GiB are announced, and sent.
func Huge(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Length", strconv.FormatInt(2<<30, 10))
	flood(w)
}

// Bomb is a fault: Endless, compressed to a few thousandths.
func Bomb(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Encoding", "gzip")
	compressor := gzip.NewWriter(w)
	for lines := floodLines(); ; {
		if _, err := compressor.Write(lines); err != nil || compressor.Flush() != nil {
			return
		}
	}
}

// Answer returns a fault: the same answer to everything.
func Answer(code int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		fmt.Fprint(w, body)
	}
}

func floodLines() []byte { return []byte(strings.Repeat("node_memory_working_set_bytes 1\n", 1024)) }

func flood(w io.Writer) {
	for lines := floodLines(); ; {
		if _, err := w.Write(lines); err != nil {
			return
		}
	}
}
