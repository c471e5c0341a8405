package serving

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A wire records what is written to it.
type wire struct {
	net.Conn
	broken error

	mu     sync.Mutex // guards the fields below
	writes [][]byte
	closed bool
}

func (w *wire) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.broken != nil {
		return 0, w.broken
	}
	w.writes = append(w.writes, bytes.Clone(p))
	return len(p), nil
}

func (w *wire) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	return nil
}

func (w *wire) state() (writes [][]byte, closed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writes, w.closed
}

func TestBatches(t *testing.T) {
	const full = fullRecord + 22 // with header and tag
	tests := []struct {
		name       string
		records    []int
		now, later int // writes
	}{
		{"short records", []int{100, 100}, 2, 2},
		{"one large write", []int{full, full, full, 100}, 1, 1},
		{"ends with a full record", []int{100, full, full}, 1, 2},
		{"more than is held", []int{full, full, full, full, full, full, full, full, full, full, 100}, 2, 2},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := new(wire)
				conn, want := &batchConn{Conn: w}, []byte(nil)
				for i, size := range tt.records {
					record := bytes.Repeat([]byte{byte(i)}, size)
					if n, err := conn.Write(record); n != size || err != nil {
						t.Fatalf("Write of %d bytes = %d, %v", size, n, err)
					}
					want = append(want, record...)
				}
				now, _ := w.state()
				time.Sleep(2 * batchDelay)
				later, _ := w.state()
				if len(now) != tt.now || len(later) != tt.later {
					t.Errorf("%d writes, later %d; want %d and %d", len(now), len(later), tt.now, tt.later)
				}
				if !bytes.Equal(bytes.Join(later, nil), want) {
					t.Error("other bytes were sent than written")
				}
			})
		})
	}
}

func TestLateFailureIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &wire{broken: errors.New("broken pipe")}
		conn := &batchConn{Conn: w}
		if _, err := conn.Write(make([]byte, fullRecord)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * batchDelay)
		_, closed := w.state()
		if _, err := conn.Write([]byte("x")); !closed || !errors.Is(err, w.broken) {
			t.Errorf("closed: %t; the next Write: %v", closed, err)
		}
	})
}
