package main

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/nicholas-fedor/shoutrrr/pkg/format"
)

const (
	requestTimeout = 10 * time.Second
	maxBody        = 64 << 10
)

// rejectionStatuses are the statuses with which a server rejects one message, and may accept another.
var rejectionStatuses = []int{http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusRequestURITooLong, http.StatusUnprocessableEntity}

// A connection says how a service is reached. direct bypasses the environment's proxy, and insecure turns the
// verification of certificates off.
type connection struct{ direct, insecure bool }

func (d destination) connection() connection {
	c := connection{direct: d.direct}
	if d.insecureKey != "" {
		c.insecure, _ = format.ParseBool(queryValue(d.url, d.insecureKey), false) // the service rejects other values
	}
	return c
}

// network returns the transport that reaches a service.
func network(c connection) http.RoundTripper {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if c.direct {
		transport.Proxy = nil
	}
	transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: c.insecure}
	return transport
}

// A busyError is a failure whose response has the header Retry-After.
type busyError struct {
	error
	retryAfter string
}

// A checkedTransport returns an error for each response that the library would treat as a success, although the
// service has not received or accepted the message. It serves one request at a time.
type checkedTransport struct {
	next      http.RoundTripper
	checkBody func([]byte) error // may be nil
	// busy receives the first response that requests a delay. No request is sent after that response.
	busy chan *busyError

	// rejected is set if the last response has rejected the request's content.
	rejected bool
	// failure is the error of the last request that has failed, or nil.
	failure error
}

func (t *checkedTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	if busy, ok := errors.AsType[*busyError](t.failure); ok {
		return nil, busy
	}
	t.rejected = false
	response, err := t.checkedRoundTrip(request)
	if err != nil {
		t.failure = err
		return nil, err
	}
	if response.StatusCode >= http.StatusBadRequest {
		t.failure = fmt.Errorf("the server responds with status %d", response.StatusCode)
		t.rejected = slices.Contains(rejectionStatuses, response.StatusCode)
		if delay := response.Header.Get("Retry-After"); delay != "" && !t.rejected {
			busy := &busyError{t.failure, delay}
			t.failure = busy
			t.busy <- busy
		}
	}
	return response, nil
}

func (t *checkedTransport) checkedRoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if dropsBody(response) {
		response.Body.Close()
		return nil, fmt.Errorf("the server redirects with status %d, which would drop the message: use the final address, and one that needs no login", response.StatusCode)
	}
	if response.StatusCode == http.StatusOK && t.checkBody != nil {
		return t.withCheckedBody(response)
	}
	return response, nil
}

// dropsBody reports whether a response is a redirect after which the request is not repeated whole.
func dropsBody(response *http.Response) bool {
	status := response.StatusCode
	isRedirect := status >= http.StatusMultipleChoices && status < http.StatusBadRequest
	repeats := status == http.StatusTemporaryRedirect || status == http.StatusPermanentRedirect
	isFollowed := repeats && response.Header.Get("Location") != ""
	return isRedirect && !isFollowed
}

func (t *checkedTransport) withCheckedBody(response *http.Response) (*http.Response, error) {
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxBody))
	if err != nil {
		return nil, err
	}
	if err := t.checkBody(body); err != nil {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(request *http.Request) (*http.Response, error) { return f(request) }
