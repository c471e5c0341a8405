package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/nicholas-fedor/shoutrrr/pkg/router"
)

// A service that does not use the transport that it is given fails, instead of reaching its real host.
func TestMain(m *testing.M) {
	http.DefaultTransport.(*http.Transport).Proxy = func(r *http.Request) (*url.URL, error) {
		return nil, fmt.Errorf("a request for %s has bypassed the test's transport", r.URL.Host)
	}
	os.Exit(m.Run())
}

const (
	uuid = "00000000-0000-4000-8000-000000000000"
	// echo stands for a response that repeats the request's body.
	echo = "echo"
)

// services has, for each HTTP service, a URL and the response with which it accepts a message.
var services = map[string]struct {
	url      string
	status   int
	response string
}{
	"bark":       {"bark://:key@127.0.0.1:1", 200, `{"code":200}`},
	"discord":    {"discord://token@123", 204, ""},
	"generic":    {"generic+http://127.0.0.1:1/hook?template=json", 200, ""},
	"googlechat": {"googlechat://127.0.0.1:1/v1/spaces/A/messages?key=b&token=c", 200, "{}"},
	"gotify":     {"gotify://127.0.0.1:1/Aaa.bbb.ccc.ddd", 200, `{"id":1}`},
	"hangouts":   {"hangouts://127.0.0.1:1/v1/spaces/A/messages?key=b&token=c", 200, "{}"},
	"ifttt":      {"ifttt://key?events=event", 200, "Congratulations!"},
	"join":       {"join://:key@join/?devices=phone", 200, `{"success":true}`},
	"lark":       {"lark://open.larksuite.com/token", 200, `{"code":0}`},
	"matrix": {
		"matrix://user:password@127.0.0.1:1/?rooms=!room:example.com", 200,
		`{"flows":[{"type":"m.login.password"}],"access_token":"t","room_id":"!room:example.com","event_id":"e"}`,
	},
	"mattermost": {"mattermost://127.0.0.1:1/token", 200, "ok"},
	"notifiarr":  {"notifiarr://" + uuid, 200, `{"result":"success"}`},
	"ntfy":       {"ntfy://127.0.0.1:1/topic", 200, `{"id":"a"}`},
	"opsgenie":   {"opsgenie://127.0.0.1:1/token", 202, "{}"},
	"pagerduty":  {"pagerduty://127.0.0.1:1/" + strings.Repeat("a", 32), 202, `{"status":"success"}`},
	"pushbullet": {"pushbullet://" + strings.Repeat("a", 34) + "/phone", 200, echo},
	"pushover":   {"pushover://:token@user/", 200, `{"status":1}`},
	"rocketchat": {"rocketchat://127.0.0.1:1/a/b", 200, `{"success":true}`},
	"signal":     {"signal://127.0.0.1:1/+15550100001/+15550100002", 201, `{"timestamp":1}`},
	"slack":      {"slack://AAAAAAAAA/BBBBBBBBB/" + strings.Repeat("c", 24), 200, "ok"},
	"teams": {
		"teams://?host=" + url.QueryEscape("https://prod-00.westus.logic.azure.com:443/workflows/"+uuid+"/triggers/manual/paths/invoke?api-version=2016-06-00&sp=/triggers/manual/run&sv=1.0&sig=a"),
		202, "",
	},
	"telegram": {"telegram://123:" + strings.Repeat("a", 35) + "@telegram?chats=1", 200, `{"ok":true,"result":{}}`},
	"twilio":   {"twilio://AC" + strings.Repeat("a", 32) + ":token@+15550100001/+15550100002", 201, "{}"},
	"wecom":    {"wecom://" + uuid, 200, `{"errcode":0}`},
	"zulip":    {"zulip://bot%40example.com:key@zulip.invalid/?stream=alerts", 200, `{"result":"success"}`},
}

// respond sends a message to a server that always responds in one way, and returns what it received.
func respond(serviceURL string, m message, status int, response string) (string, error) {
	var received strings.Builder
	server := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		var body []byte
		if r.Body != nil {
			body, _ = io.ReadAll(r.Body)
		}
		fmt.Fprintln(&received, r.URL, r.Header, string(body))
		w := httptest.NewRecorder()
		w.Header().Set("Location", "/login")
		w.WriteHeader(status)
		if response == echo {
			fmt.Fprint(w, `{"active":true,`, string(body[1:]))
		} else {
			fmt.Fprint(w, response)
		}
		return w.Result(), nil
	})
	err := send(serviceURL, m, func(connection) http.RoundTripper { return server })
	return received.String(), err
}

// longest returns a message that exceeds the limits of every service.
func longest() message {
	line := "ERROR " + strings.Repeat("é", 200) + "\n"
	return message{title: "TITLE" + strings.Repeat("é", 200), text: strings.Repeat(line, 15) + "LASTLINE"}
}

func TestEveryServiceIsKnown(t *testing.T) {
	for _, name := range new(router.ServiceRouter).ListServices() {
		p, known := profiles[name]
		if known == (name == "logger") {
			t.Errorf("%s: has a profile: %v", name, known)
		}
		if _, tested := services[name]; known && !p.notHTTP && !tested {
			t.Errorf("%s is not tested", name)
		}
	}
}

func TestServices(t *testing.T) {
	for name, s := range services {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if err := check(s.url); err != nil {
				t.Errorf("check: %v", err)
			}
			received, err := respond(s.url, longest(), s.status, s.response)
			if err != nil || !strings.Contains(received, "TITLE") || !strings.Contains(received, "LASTLINE") {
				t.Errorf("got %v, want the title and the last line in %.400q", err, received)
			}
			m := message{"title", "text"}
			if _, err := respond(s.url, m, http.StatusBadRequest, "{}"); name != "matrix" && !errors.Is(err, errRejected) {
				t.Errorf("status 400: got %v, want a rejection", err)
			}
			if _, err := respond(s.url, m, http.StatusUnauthorized, "{}"); err == nil || errors.Is(err, errRejected) {
				t.Errorf("status 401: got %v, want a failure that is retried", err)
			}
			if name == "discord" {
				return // it would retry for half a minute
			}
			if _, err := respond(s.url, m, http.StatusBadGateway, "<html>"); err == nil {
				t.Error("status 502 counts as sent")
			}
			offline := roundTripFunc(func(*http.Request) (*http.Response, error) { return nil, errors.New("no route") })
			if send(s.url, m, func(connection) http.RoundTripper { return offline }) == nil {
				t.Error("a message counts as sent without a network")
			}
			if _, err := respond(s.url, m, http.StatusFound, s.response); err == nil || !strings.Contains(err.Error(), "redirects") {
				t.Errorf("status 302: got %v, want an error that names the redirect", err)
			}
		})
	}
}

func TestFailureInBody(t *testing.T) {
	for name, response := range map[string]string{
		"join":  `{"success":false,"errorMessage":"User Not Authenticated"}`,
		"lark":  `{"code":19001,"msg":"invalid token"}`,
		"wecom": `{"errcode":93000,"errmsg":"invalid webhook url"}`,
	} {
		if _, err := respond(services[name].url, message{"title", "text"}, http.StatusOK, response); err == nil {
			t.Errorf("%s: a failure with the status 200 counts as sent", name)
		}
	}
}

func TestRedirectThatRepeats(t *testing.T) {
	received := make(chan string, 1)
	mux := http.NewServeMux()
	mux.Handle("/old", http.RedirectHandler("/new", http.StatusPermanentRedirect))
	mux.HandleFunc("/new", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		received <- string(body)
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	connect := func(connection) http.RoundTripper { return server.Client().Transport }
	if err := send("generic+"+server.URL+"/old", message{"title", "text"}, connect); err != nil {
		t.Fatal(err)
	}
	if got := <-received; got != "text" {
		t.Errorf("received %q", got)
	}
}

func TestUnverifiedCertificate(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }))
	defer server.Close()
	address := server.Listener.Addr().String()
	for serviceURL, works := range map[string]bool{
		"ntfy://" + address + "/topic":                                  false,
		"ntfy://" + address + "/topic?disableTLSVerification=yes":       true,
		"gotify://" + address + "/Aaa.bbb.ccc.ddd":                      false,
		"gotify://" + address + "/Aaa.bbb.ccc.ddd?insecureskipverify=1": true,
	} {
		if err := send(serviceURL, message{"title", "text"}, network); (err == nil) != works {
			t.Errorf("%s: got %v", serviceURL, err)
		}
	}
}

func TestCheck(t *testing.T) {
	for _, invalid := range []string{
		"logger://",
		"nosuch://host",
		"ntfy+https://127.0.0.1:1/topic",
		"gotify://127.0.0.1:1/short-token",
		"zulip://bot:key@zulip.invalid/",
		"generic+http://127.0.0.1:1/?template=unknown",
		services["pagerduty"].url + "?severity=unknown",
		"mqtt://127.0.0.1:1/",
	} {
		if check(invalid) == nil {
			t.Errorf("%s passes", invalid)
		}
	}

	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	for _, format := range []string{
		"matrix://user:password@%s/?disableTLS=yes", "mattermost://%s/token", "ntfy://%s/topic", "gotify://%s/Aaa.bbb.ccc.ddd",
		"mqtt://%s/topic", "smtp://%s/?from=a@example.com&to=b@example.com",
	} {
		if err := check(fmt.Sprintf(format, listener.Addr())); err != nil {
			t.Errorf("%s: %v", format, err)
		}
	}
	_ = listener.SetDeadline(time.Now().Add(100 * time.Millisecond)) // a connection would be queued by now
	if _, err := listener.Accept(); err == nil {
		t.Error("a check has connected")
	}
}

func TestFit(t *testing.T) {
	for name, p := range profiles {
		m := longest().fit(p)
		if len(m.title) > p.maxTitle || len(m.text) > p.maxText || !utf8.ValidString(m.title+m.text) {
			t.Errorf("%s: the title has %d bytes, and the text %d", name, len(m.title), len(m.text))
		}
	}
	short := message{"title", "one\ntwo"}
	if got := short.fit(profiles["ntfy"]); got != short {
		t.Errorf("got %q", got)
	}
	if got, want := short.fit(profiles["mqtt"]), (message{text: "title\none\ntwo"}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
