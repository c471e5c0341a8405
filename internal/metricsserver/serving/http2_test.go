package serving

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// An h2Conn speaks raw HTTP/2, to see the frames that a client library hides.
type h2Conn struct {
	*http2.Framer
	t      *testing.T
	stream uint32
}

func (r *rig) dialHTTP2() *h2Conn {
	conn, err := tls.Dial("tcp", r.address(), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { net.Conn(conn).Close() })
	c := &h2Conn{Framer: http2.NewFramer(conn, conn), t: r.t, stream: 1}
	_, err = io.WriteString(conn, http2.ClientPreface)
	c.check(err)
	c.check(c.WriteSettings())
	return c
}

func (c *h2Conn) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// get reports whether the server sends GOAWAY before it responds to a request that follows this one.
func (c *h2Conn) get(path string) (goAway bool) {
	for _, path := range []string{path, "/version?user"} {
		var headers bytes.Buffer
		for name, value := range map[string]string{":method": "GET", ":scheme": "https", ":authority": "a", ":path": path} {
			c.check(hpack.NewEncoder(&headers).WriteField(hpack.HeaderField{Name: name, Value: value, Sensitive: true}))
		}
		c.check(c.WriteHeaders(http2.HeadersFrameParam{StreamID: c.stream, BlockFragment: headers.Bytes(), EndStream: true, EndHeaders: true}))
		for ended := false; !ended; {
			frame, err := c.ReadFrame()
			c.check(err)
			header := frame.Header()
			if header.Type == http2.FrameGoAway {
				return true
			}
			ended = header.StreamID == c.stream && header.Flags.Has(http2.FlagDataEndStream)
		}
		c.stream += 2
	}
	return false
}

func TestUnauthenticatedClientsGetGoAway(t *testing.T) {
	r := start(t, func(*Config) {})
	for path, want := range map[string]bool{"/version": true, "/livez": true, "/version?denied": false, "/version?user": false} {
		if got := r.dialHTTP2().get(path); got != want {
			t.Errorf("%s: GOAWAY is %t, want %t", path, got, want)
		}
	}
}

func TestHTTP2Limits(t *testing.T) {
	c := start(t, func(*Config) {}).dialHTTP2()
	frame, err := c.ReadFrame()
	c.check(err)
	for id, want := range map[http2.SettingID]uint32{
		http2.SettingMaxConcurrentStreams: 100, http2.SettingMaxFrameSize: 256 << 10, http2.SettingInitialWindowSize: 256 << 10,
	} {
		if got, _ := frame.(*http2.SettingsFrame).Value(id); got != want {
			t.Errorf("%s: got %d, want %d", id, got, want)
		}
	}
}
