package wsbridge_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"go.uber.org/goleak"
	upstream "k8s.io/apiserver/pkg/util/proxy"
	"k8s.io/client-go/util/exec"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/holdfast-dev/holdfast/internal/kubelet/server/wsbridge"
)

// Package server tests both bridges with client-go's clients. These tests check the raw messages.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func serve(t *testing.T, handler http.HandlerFunc) *url.URL {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return &url.URL{Scheme: "http", Host: server.Listener.Addr().String(), Path: "/session"}
}

func dial(t *testing.T, at *url.URL, protocols ...string) (*websocket.Conn, int) {
	t.Helper()
	dialer := websocket.Dialer{Subprotocols: protocols}
	conn, response, err := dialer.DialContext(t.Context(), "ws://"+at.Host, http.Header{"Origin": {"https://dashboard.example"}})
	if response == nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if conn != nil {
		t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, response.StatusCode
}

func send(t *testing.T, conn *websocket.Conn, messages ...string) {
	t.Helper()
	for _, m := range messages {
		if err := conn.WriteMessage(websocket.BinaryMessage, []byte(m)); err != nil {
			t.Fatal(err)
		}
	}
}

func receiveAll(conn *websocket.Conn) (messages []string) {
	for {
		_, m, err := conn.ReadMessage()
		if err != nil {
			return messages
		}
		messages = append(messages, string(m))
	}
}

// A process holds the streams of a command.
type process struct {
	in       io.Reader
	out, err io.Writer
	sizes    <-chan remotecommand.TerminalSize
}

type command func(process) error

func (c command) ExecInContainer(_ context.Context, _, _, _ string, _ []string, in io.Reader, out, err io.WriteCloser, _ bool, sizes <-chan remotecommand.TerminalSize, _ time.Duration) error {
	return c(process{in, out, err, sizes})
}

// session serves c as runtimes do. A nil command is a session that has expired.
func session(t *testing.T, streams wsbridge.Streams, c command) *url.URL {
	t.Helper()
	if c == nil {
		return serve(t, http.NotFound)
	}
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		remotecommand.ServeExec(w, r, c, "", "", "", nil, new(remotecommand.Options(streams)), time.Hour, time.Hour, []string{"v4.channel.k8s.io"})
	})
}

func cat(p process) error {
	_, err := io.Copy(p.out, p.in)
	return err
}

const (
	v5         = "v5.channel.k8s.io"
	closeStdin = "\xff\x00"
)

func TestSameMessagesAsUpstream(t *testing.T) {
	tests := []struct {
		name    string
		streams wsbridge.Streams
		send    []string
		run     command
	}{
		{"input is closed", wsbridge.Streams{Stdin: true, Stdout: true}, []string{"\x00hello", closeStdin}, cat},
		{"input alone", wsbridge.Streams{Stdin: true}, []string{"\x00hello", closeStdin}, func(p process) error { return cat(process{in: p.in, out: io.Discard}) }},
		{"exit code", wsbridge.Streams{Stderr: true}, nil, func(p process) error {
			fmt.Fprint(p.err, "bye")
			return exec.CodeExitError{Err: errors.New("exit"), Code: 7}
		}},
		{"not started", wsbridge.Streams{Stdout: true}, nil, func(process) error { return errors.New("no such file") }},
		{"expired", wsbridge.Streams{Stdout: true}, nil, nil},
		{"resized", wsbridge.Streams{Stdout: true, TTY: true}, []string{"\x04" + `{"Width":80,"Height":24}{"Wid`, "\x04" + `th":99,"Height":50}`}, func(p process) error {
			_, err := fmt.Fprint(p.out, <-p.sizes, <-p.sizes)
			return err
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s, runtime := tt.streams, session(t, tt.streams, tt.run)
			through := func(bridge http.HandlerFunc) []string {
				conn, _ := dial(t, serve(t, bridge), v5)
				send(t, conn, tt.send...)
				return receiveAll(conn)
			}
			got := through(func(w http.ResponseWriter, r *http.Request) {
				_ = wsbridge.Command(w, r, wsbridge.Session{URL: runtime}, s)
			})
			want := through(upstream.NewStreamTranslatorHandler(runtime, nil, 0, upstream.Options{Stdin: s.Stdin, Stdout: s.Stdout, Stderr: s.Stderr, Tty: s.TTY}).ServeHTTP)
			if len(got) < 2 || !slices.Equal(got, want) {
				t.Errorf("got  %q\nwant %q", got, want)
			}
		})
	}
}

func TestStrayMessagesHoldNothingUp(t *testing.T) {
	for _, tty := range []bool{false, true} {
		streams := wsbridge.Streams{Stdin: true, Stdout: true, TTY: tty}
		runtime := session(t, streams, cat)
		conn, _ := dial(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
			_ = wsbridge.Command(w, r, wsbridge.Session{URL: runtime}, streams)
		}), v5)
		send(t, conn, "\x01x", "\x02x", "\x03x", "\x04\""+strings.Repeat("x", 1<<16), "\x04x", "\x09x", "\x00hello", closeStdin)
		if got := receiveAll(conn); !slices.Contains(got, "\x01hello") {
			t.Errorf("terminal %t: got %q, want the input back", tty, got)
		}
	}
}

func TestSilentCommandEndsWithItsClient(t *testing.T) {
	streams, started, ended := wsbridge.Streams{Stdout: true}, make(chan struct{}), make(chan error)
	runtime := session(t, streams, func(process) error {
		close(started)
		<-t.Context().Done()
		return nil
	})
	conn, _ := dial(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		ended <- wsbridge.Command(w, r, wsbridge.Session{URL: runtime}, streams)
	}), v5)
	<-started
	_ = conn.Close()
	if err := <-ended; err != nil {
		t.Errorf("Command = %v, want no error for a client that left", err)
	}
}

// A slowClient misses every deadline for writing to it.
type slowClient struct{ http.ResponseWriter }

func (c slowClient) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(c.ResponseWriter).Hijack()
	return slowConn{conn}, buffers, err
}

type slowConn struct{ net.Conn }

func (c slowConn) SetWriteDeadline(time.Time) error { return c.Conn.SetWriteDeadline(time.Unix(1, 0)) }

func TestSlowClientGetsTheExitCode(t *testing.T) {
	streams := wsbridge.Streams{Stdout: true}
	runtime := session(t, streams, func(process) error { return exec.CodeExitError{Err: errors.New("exit"), Code: 7} })
	conn, _ := dial(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		_ = wsbridge.Command(slowClient{w}, r, wsbridge.Session{URL: runtime}, streams)
	}), v5)
	if got := strings.Join(receiveAll(conn), ""); !strings.Contains(got, `"message":"7"`) {
		t.Errorf("got %q, want the exit code", got)
	}
}

func TestTunnel(t *testing.T) {
	const inner, outer = "portforward.k8s.io", "SPDY/3.1+portforward.k8s.io"
	// The runtime sends its first bytes with the headers, echoes four more, and hangs up.
	runtime := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains(r.Header.Values("X-Stream-Protocol-Version"), inner) {
			http.Error(w, "no protocol in common", http.StatusForbidden)
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nX-Stream-Protocol-Version: %s\r\n\r\nearly ", inner)
		_, _ = io.CopyN(conn, conn, 4)
	})
	ended := make(chan error, 1)
	tunnel := func(to *url.URL) *url.URL {
		return serve(t, func(w http.ResponseWriter, r *http.Request) {
			ended <- wsbridge.Tunnel(w, r, wsbridge.Session{URL: to})
		})
	}

	conn, _ := dial(t, tunnel(runtime), "SPDY/3.1+later.k8s.io", outer)
	send(t, conn, "pi", "ng")
	if got, err := strings.Join(receiveAll(conn), ""), <-ended; got != "early ping" || conn.Subprotocol() != outer || err != nil {
		t.Errorf("got %q in %q, %v", got, conn.Subprotocol(), err)
	}
	conn, _ = dial(t, tunnel(runtime), outer)
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err != nil {
		t.Errorf("the client left: %v", err)
	}
	for want, to := range map[int]*url.URL{http.StatusForbidden: runtime, http.StatusInternalServerError: {Scheme: "http", Host: "127.0.0.1:0"}} {
		_, code := dial(t, tunnel(to), "SPDY/3.1+later.k8s.io")
		if err := <-ended; code != want || err == nil {
			t.Errorf("status %d, %v; want %d and an error", code, err, want)
		}
	}
}
