package main

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/mail"
	"net/textproto"
	"strings"
	"testing"
)

func TestDiscordGetsEachLineOnce(t *testing.T) {
	var text strings.Builder
	for i := range 16 {
		fmt.Fprintf(&text, "line-%02d\n", i)
	}
	received, err := respond(services["discord"].url, message{"title", text.String()}, http.StatusNoContent, "")
	for line := range strings.FieldsSeq(text.String()) {
		if err != nil || strings.Count(received, line) != 1 {
			t.Fatalf("got %v, want %s once in %s", err, line, received)
		}
	}
}

func TestOptions(t *testing.T) {
	for _, tc := range []struct{ service, query, want string }{
		{"gotify", "", `"priority": 8`},
		{"gotify", "?Priority=2", `"priority": 2`},
		{"telegram", "&ParseMode=MarkdownV2", `"parse_mode": "HTML"`},
		{"telegram", "&parsemode=HTML", `R\u0026amp;D`},
	} {
		s := services[tc.service]
		if received, err := respond(s.url+tc.query, message{"title", "R&D_a.yaml (1)"}, s.status, s.response); err != nil || !strings.Contains(received, tc.want) {
			t.Errorf("%s%s: got %v, want %s in %s", tc.service, tc.query, err, tc.want, received)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	for name, s := range services {
		requests := 0
		busy := roundTripFunc(func(*http.Request) (*http.Response, error) {
			requests++
			return &http.Response{StatusCode: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"600"}}, Body: http.NoBody}, nil
		})
		err := send(s.url, message{"title", "text"}, func(connection) http.RoundTripper { return busy })
		if got, ok := errors.AsType[*busyError](err); !ok || got.retryAfter != "600" || requests != 1 {
			t.Errorf("%s: got %v after %d requests", name, err, requests)
		}
	}
}

func TestMailHeaders(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	received := make(chan []byte, 1)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		client := textproto.NewConn(conn)
		for status := 220; client.PrintfLine("%d ok", status) == nil; {
			line, _ := client.ReadLine()
			switch status = 250; line {
			case "DATA":
				_ = client.PrintfLine("354 go on")
				data, _ := client.ReadDotBytes()
				received <- data
			case "QUIT":
				status = 221
			}
		}
	}()
	if err := send("smtp://"+listener.Addr().String()+"/?from=a@example.com&to=b@example.com", message{"title", "text"}, network); err != nil {
		t.Fatal(err)
	}
	m, err := mail.ReadMessage(strings.NewReader(string(<-received)))
	if err != nil || m.Header.Get("Subject") != "title" || !strings.HasSuffix(m.Header.Get("Message-ID"), "@example.com>") {
		t.Errorf("got %v, %v", m, err)
	}
}
