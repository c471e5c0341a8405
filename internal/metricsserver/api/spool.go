package api

import (
	"sync"

	"golang.org/x/sync/semaphore"
)

const (
	spoolChunk = 64 << 10
	// spoolBudget is how many chunks all responses together may buffer. It is enough for one list of the pods
	// of 5,000 nodes.
	spoolBudget = 64 << 20 / spoolChunk
)

var spoolChunks = sync.Pool{New: func() any { return new([spoolChunk]byte) }}

// A spool counts the bytes written to it, and buffers them if they all fit in the budget.
type spool struct {
	budget   *semaphore.Weighted // in chunks
	size     int
	overflow bool // the budget ran out, and nothing is buffered
	chunks   []*[spoolChunk]byte
}

func (s *spool) write(data []byte) {
	for len(data) > 0 && !s.overflow {
		if s.size%spoolChunk == 0 {
			if !s.budget.TryAcquire(1) {
				s.overflow = true
				s.release()
				break
			}
			s.chunks = append(s.chunks, spoolChunks.Get().(*[spoolChunk]byte))
		}
		n := copy(s.chunks[len(s.chunks)-1][s.size%spoolChunk:], data)
		s.size += n
		data = data[n:]
	}
	s.size += len(data)
}

// all yields the buffered bytes in chunks.
func (s *spool) all(yield func([]byte) bool) {
	for i, chunk := range s.chunks {
		if !yield(chunk[:min(spoolChunk, s.size-i*spoolChunk)]) {
			return
		}
	}
}

func (s *spool) release() {
	for _, chunk := range s.chunks {
		spoolChunks.Put(chunk)
	}
	s.budget.Release(int64(len(s.chunks)))
	s.chunks = nil
}
