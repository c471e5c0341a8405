package main

import (
	"bufio"
	"compress/gzip"
	"net/http"
	"strings"
	"sync/atomic"
)

const bufferSize = 64 << 10

// watchTraffic counts the bytes of watch events before and after compression.
type watchTraffic struct{ plain, sent atomic.Int64 }

// A watchWriter writes the events of a watch. As kube-apiserver 1.37, it compresses only a watch that begins with a
// streaming list, at the fastest level, and begins a new gzip member after each flush.
type watchWriter struct {
	response http.ResponseWriter
	buffer   *bufio.Writer
	gzip     *gzip.Writer // nil if the watch is not compressed
	inMember bool         // a gzip member has begun
	traffic  *watchTraffic
}

func isStreamingList(r *http.Request) bool { return r.FormValue("sendInitialEvents") == "true" }

// newWatchWriter returns a watchWriter whose traffic is not reported until the caller replaces that field.
func newWatchWriter(response http.ResponseWriter, r *http.Request) *watchWriter {
	w := &watchWriter{response: response, traffic: new(watchTraffic)}
	w.buffer = bufio.NewWriterSize(writerFunc(w.send), bufferSize)
	if isStreamingList(r) && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		response.Header().Set("Content-Encoding", "gzip")
		w.gzip, _ = gzip.NewWriterLevel(w.buffer, gzip.BestSpeed) // the level is valid
	}
	return w
}

func (w *watchWriter) Write(p []byte) (int, error) {
	w.traffic.plain.Add(int64(len(p)))
	if w.gzip == nil {
		return w.buffer.Write(p)
	}
	w.inMember = true
	return w.gzip.Write(p)
}

// Flush sends what has been written.
func (w *watchWriter) Flush() error {
	if w.inMember {
		// Without the flush, Go's reader would withhold the end of this member until the next one begins.
		if err := w.gzip.Flush(); err != nil {
			return err
		}
		if err := w.gzip.Close(); err != nil {
			return err
		}
		w.gzip.Reset(w.buffer)
		w.inMember = false
	}
	if err := w.buffer.Flush(); err != nil {
		return err
	}
	return http.NewResponseController(w.response).Flush()
}

func (w *watchWriter) send(p []byte) (int, error) {
	w.traffic.sent.Add(int64(len(p)))
	return w.response.Write(p)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
