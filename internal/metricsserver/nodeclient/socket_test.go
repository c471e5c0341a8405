package nodeclient

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func socketPair(t *testing.T) (*socket, *net.TCPConn) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	local, err := net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))
	check(t, err)
	t.Cleanup(func() { _ = local.Close() })
	peer, err := listener.AcceptTCP()
	check(t, err)
	t.Cleanup(func() { _ = peer.Close() })
	return newSocket(local, new(sync.Pool)), peer
}

func TestSocketIsAReader(t *testing.T) {
	s, peer := socketPair(t)
	sent := bytes.Repeat([]byte("0123456"), len(socketBuffer{}))
	go func() {
		_, _ = peer.Write(sent) // the reader notices
		_ = peer.Close()
	}()
	check(t, iotest.TestReader(s, sent))
}

func TestSocketWaitsWithoutABuffer(t *testing.T) {
	s, peer := socketPair(t)
	_, err := peer.Write([]byte("a trickle"))
	check(t, err)
	check(t, s.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
	if _, err := io.ReadAll(s); !errors.Is(err, os.ErrDeadlineExceeded) || s.buffer != nil {
		t.Errorf("error %v; holds a buffer: %t", err, s.buffer != nil)
	}
}

func TestSocketReset(t *testing.T) {
	s, peer := socketPair(t)
	check(t, peer.SetLinger(0))
	check(t, peer.Close())
	if _, err := io.ReadAll(s); !errors.Is(err, syscall.ECONNRESET) || explain("", err).Reason != v1alpha1.Unreachable {
		t.Errorf("got %v, want a reset that counts as an error of the network", err)
	}
}

func TestRecordConnStopsAtEachRecord(t *testing.T) {
	local, peer := net.Pipe()
	go func() {
		defer peer.Close()
		for _, packet := range []string{"hhh\x00\x03abc" + "hhh\x00\x00" + "hhh\x01", "\x00" + strings.Repeat("x", 256) + "hh"} {
			_, _ = io.WriteString(peer, packet) // the reader notices
		}
	}()
	var sizes []int
	for c := (recordConn{Conn: local}); ; {
		n, err := c.Read(make([]byte, 200))
		if err != nil {
			break
		}
		sizes = append(sizes, n)
	}
	if diff := cmp.Diff(sizes, []int{5, 3, 5, 4, 1, 200, 56, 2}); diff != "" {
		t.Errorf("bytes in each read (-got +want):\n%s", diff)
	}
}
