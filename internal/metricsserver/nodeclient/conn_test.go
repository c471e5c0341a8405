package nodeclient

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

// BenchmarkIdleConnection reports the memory that a connection keeps after a response of 32 KiB.
func BenchmarkIdleConnection(b *testing.B) {
	const connections = 100
	ca := kubeletsim.NewAuthority()
	config := &tls.Config{InsecureSkipVerify: true}
	var pools buffers

	// Each function sends one request on a new connection, and returns how to close that connection.
	for name, get := range map[string]func(*http.Request) (closeConn func()){
		"own": func(request *http.Request) func() {
			dialed, err := new(net.Dialer).DialContext(b.Context(), "tcp", request.Host)
			check(b, err)
			c := &conn{socket: newSocket(dialed, &pools.sockets)}
			c.stream = tls.Client(&recordConn{Conn: c.socket}, config)
			buffered := pools.forConn(c)
			buffered.limit.left = DefaultMaxBodyBytes
			defer pools.release(buffered)
			readResponse(b, connTransport{}, request.WithContext(context.WithValue(b.Context(), connKey{}, buffered)))
			return c.close
		},
		"library": func(request *http.Request) func() {
			transport := &http.Transport{TLSClientConfig: config}
			readResponse(b, transport, request)
			return transport.CloseIdleConnections
		},
	} {
		b.Run(name, func(b *testing.B) {
			request, err := http.NewRequest(http.MethodGet, "https://"+serveOnce(b, ca.Issue("127.0.0.1")), nil)
			check(b, err)
			for b.Loop() {
				before := memoryInUse()
				var closers []func()
				for range connections {
					closers = append(closers, get(request))
				}
				b.ReportMetric((memoryInUse()-before)/connections, "B/connection")
				for _, closeConn := range closers {
					closeConn()
				}
			}
		})
	}
}

func readResponse(b *testing.B, transport http.RoundTripper, request *http.Request) {
	response, err := transport.RoundTrip(request)
	check(b, err)
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	check(b, err)
}

// serveOnce starts a server that responds once on each connection. It then keeps only the socket, so that the
// client has nearly all the memory of the connection.
func serveOnce(b *testing.B, certificate *tls.Certificate) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(b, err)
	body := strings.Repeat("x", 32<<10)
	var server sync.WaitGroup
	server.Go(func() {
		for {
			socket, err := listener.Accept()
			if err != nil {
				return
			}
			b.Cleanup(func() { socket.Close() })
			stream := tls.Server(socket, &tls.Config{Certificates: []tls.Certificate{*certificate}})
			if _, err := http.ReadRequest(bufio.NewReader(stream)); err == nil {
				fmt.Fprintf(stream, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
			}
		}
	})
	b.Cleanup(func() {
		check(b, listener.Close())
		server.Wait()
	})
	return listener.Addr().String()
}

func memoryInUse() float64 {
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc + stats.StackInuse)
}
