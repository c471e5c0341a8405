package notifier

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/textproto"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestSend runs the real program against local servers.
func TestSend(t *testing.T) {
	testenv.Need(t, "runtime")
	binary := filepath.Join(testenv.RuntimeDir(t), BinaryName)
	received := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "forbidden") {
			http.Error(w, "no access to "+r.URL.Path, http.StatusForbidden)
			return
		}
		if r.URL.Path == "/too-large" {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		dump, _ := httputil.DumpRequest(r, true)
		received <- string(dump)
		fmt.Fprint(w, `{"id":1}`)
	}))
	defer server.Close()
	address := server.Listener.Addr().String()
	m := Message{Title: "the title", Text: "the text"}

	for name, url := range map[string]string{
		"ntfy":       "ntfy://" + address + "/topic?scheme=http",
		"webhook":    "generic+http://" + address + "/hook?template=json",
		"mail":       "smtp://" + serveMail(t, received) + "/?from=node@example.com&to=owner@example.com&auth=None&usestarttls=no",
		"mattermost": "mattermost://" + address + "/token?disabletls=yes",
	} {
		if err := Send(t.Context(), binary, url, m); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := <-received; !strings.Contains(got, m.Text) {
			t.Errorf("%s received %q", name, got)
		}
	}
	for _, url := range []string{"generic+http://" + address + "/forbidden", "nosuch://forbidden"} {
		if err := Send(t.Context(), binary, url, m); err == nil || strings.Contains(err.Error(), "/forbidden") {
			t.Errorf("%s: got %v, want an error without the path", url, err)
		}
	}
	if err := Send(t.Context(), binary, "generic+http://"+address+"/hook", Message{}); err != nil || len(received) > 0 {
		t.Errorf("validation: %v, and %d requests", err, len(received))
	}
	if err := Send(t.Context(), binary, "generic+http://"+address+"/too-large", m); !errors.Is(err, errRejected) {
		t.Errorf("got %v, want a rejection", err)
	}
}

// serveMail accepts one mail, and returns its address.
func serveMail(t *testing.T, received chan<- string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		raw, err := listener.Accept()
		if err != nil {
			return
		}
		defer raw.Close()
		conn := textproto.NewConn(raw)
		for reply := "220 ready"; conn.PrintfLine("%s", reply) == nil; {
			line, err := conn.ReadLine()
			switch reply = "250 ok"; {
			case err != nil:
				return
			case line == "QUIT":
				reply = "221 bye"
			case line == "DATA" && conn.PrintfLine("354 go on") == nil:
				mail, _ := conn.ReadDotBytes()
				received <- string(mail)
			}
		}
	}()
	return listener.Addr().String()
}
