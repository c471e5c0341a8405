package main

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/packets"
	"github.com/nicholas-fedor/shoutrrr/pkg/router"
	"github.com/nicholas-fedor/shoutrrr/pkg/types"
)

// errRejected is matched by the error of a message whose content the service does not accept.
var errRejected = errors.New("the service rejects the message")

// send sends a message through the library Shoutrrr, and returns nil if the service has accepted it. connect
// returns the transport for the HTTP requests.
func send(serviceURL string, m message, connect func(connection) http.RoundTripper) error {
	d, err := parseDestination(serviceURL)
	if err != nil {
		return err
	}
	transport := &checkedTransport{next: connect(d.connection()), checkBody: d.checkBody, busy: make(chan *busyError, 1)}
	done := make(chan error, 1)
	go func() { done <- d.send(m, transport) }()
	select {
	case busy := <-transport.busy:
		return busy // Discord's client would go on retrying, which is the agent's job.
	case err := <-done:
		if err != nil && len(transport.busy) > 0 {
			return <-transport.busy
		}
		return err
	}
}

func (d destination) send(m message, transport *checkedTransport) error {
	var log connectionLog
	service, err := d.open(transport, &log)
	if err != nil {
		return err
	}
	if closer, ok := service.(io.Closer); ok {
		defer func() { _ = closer.Close() }() // flushes a message that needs no acknowledgement
	}

	m = m.fit(d.profile)
	if d.name == "smtp" {
		// Some servers reject mail without an ID. The library has no option for headers, but writes the subject as it is.
		_, domain, _ := strings.Cut(cmp.Or(queryValue(d.url, "from"), queryValue(d.url, "fromaddress")), "@")
		m.title += fmt.Sprintf("\nMessage-ID: <%s@%s>", rand.Text(), cmp.Or(domain, "localhost"))
	}
	params := types.Params{}
	if m.title != "" {
		params.SetTitle(m.title)
	}

	err = service.Send(m.text, &params)
	if err == nil && d.hidesFailures {
		err = transport.failure
	}
	if cause := log.failure.Load(); err != nil && cause != nil {
		return fmt.Errorf("connect to the broker: %s", *cause)
	}
	if err != nil && transport.rejected {
		return fmt.Errorf("%w: %w", errRejected, err)
	}
	return err
}

// check returns an error if no message could be sent to a URL. Most services validate their
// settings only when they send, so it sends a message up to the point at which it would connect.
func check(serviceURL string) error {
	d, err := parseDestination(serviceURL)
	if err != nil {
		return err
	}
	if d.notHTTP {
		_, err := d.open(nil, nil)
		return err
	}

	// A service may retry a failed request, so the check returns at the first request.
	result := make(chan error, 1)
	report := func(err error) {
		select {
		case result <- err:
		default:
		}
	}
	offline := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		// Zulip's client asks for the server's limits before it validates its settings.
		precedesValidation := d.name == "zulip" && r.URL.Path == "/api/v1/register"
		if !precedesValidation {
			report(nil)
		}
		return nil, errors.New("a check does not connect")
	})
	go func() {
		connect := func(connection) http.RoundTripper { return offline }
		err := send(serviceURL, message{title: "title", text: "text"}, connect)
		report(err)
	}()
	return <-result
}

// A destination is a service's URL with what is known about that service.
type destination struct {
	profile
	name string
	url  *url.URL
}

func parseDestination(serviceURL string) (destination, error) {
	u, err := url.Parse(serviceURL)
	if err != nil {
		return destination{}, errors.New("the URL is invalid: percent-encode its special characters")
	}
	name, _, _ := strings.Cut(u.Scheme, "+")
	p, known := profiles[name]
	if !known {
		return destination{}, fmt.Errorf("unknown service %q: use one of %s", name, serviceNames())
	}
	if p.defaults != nil || p.dropped != "" {
		query := u.Query()
		maps.DeleteFunc(query, func(key string, _ []string) bool { return strings.EqualFold(key, p.dropped) })
		for key, value := range p.defaults {
			if queryValue(u, key) == "" {
				query.Set(key, value)
			}
		}
		u.RawQuery = query.Encode()
	}
	return destination{profile: p, name: name, url: u}, nil
}

// queryValue returns a parameter of a service's URL. The library ignores the case of their names.
func queryValue(u *url.URL, key string) string {
	for name, values := range u.Query() {
		if strings.EqualFold(name, key) {
			return values[0]
		}
	}
	return ""
}

// open returns the library's client of the service, which sends its HTTP requests through transport.
// The library's router would set the transport too late for Matrix, which logs in at once.
func (d destination) open(transport http.RoundTripper, log types.StdLogger) (types.Service, error) {
	service, err := new(router.ServiceRouter).NewService(d.name)
	if err != nil {
		return nil, err
	}
	u := d.url
	if u.Scheme != d.name {
		custom, ok := service.(types.CustomURLService)
		if !ok {
			return nil, fmt.Errorf("the scheme must be %s, not %s", d.name, u.Scheme)
		}
		u, err = custom.GetServiceURLFromCustom(u)
		if err != nil {
			return nil, err
		}
	}

	setTransport := func() {
		if setter, ok := service.(types.HTTPClientSetter); ok {
			setter.SetHTTPClient(&http.Client{Transport: transport, Timeout: requestTimeout})
		}
	}
	setTransport()
	if err := service.Initialize(u, log); err != nil {
		return nil, err
	}
	setTransport() // Initialize replaces the HTTP client of some services.
	return service, nil
}

// A connectionLog is the library's logger. The MQTT client only logs why it cannot connect, and returns a timeout.
type connectionLog struct{ failure atomic.Pointer[string] }

func (l *connectionLog) Printf(format string, args ...any) {
	if cause, found := strings.CutPrefix(fmt.Sprintf(format, args...), "Connection error: "); found {
		if err, ok := args[0].(error); ok {
			if refusal, ok := errors.AsType[*autopaho.ConnackError](err); ok {
				cause = "it refuses the connection: " + (&packets.Connack{ReasonCode: refusal.ReasonCode}).Reason()
			}
		}
		l.failure.CompareAndSwap(nil, &cause)
	}
}

func (*connectionLog) Print(...any)   {}
func (*connectionLog) Println(...any) {}
