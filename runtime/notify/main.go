// Command holdfast-notify sends one message to a notification service. It reads the service's URL and
// the message as JSON from standard input, because the URL holds credentials. Without a text it only
// checks the URL, and connects to nothing.
//
// It exits with 0 if the service has accepted the message, with 3 if the service has rejected the
// message's content, so that repeating it is of no use, and with 1 after any other failure. If the
// service has requested a delay, the last line of the error is its Retry-After header.
//
// It is a program and a module of its own so that its library costs the agent no memory.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

const (
	exitFailed   = 1
	exitRejected = 3
)

func main() {
	err := run()
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, err)
	if busy, ok := errors.AsType[*busyError](err); ok {
		fmt.Fprintln(os.Stderr, "Retry-After:", busy.retryAfter)
	}
	if errors.Is(err, errRejected) {
		os.Exit(exitRejected)
	}
	os.Exit(exitFailed)
}

func run() error {
	var request struct{ URL, Title, Text string }
	if err := json.NewDecoder(os.Stdin).Decode(&request); err != nil {
		return fmt.Errorf("read the request: %w", err)
	}
	if request.Text == "" {
		return check(request.URL)
	}
	return send(request.URL, message{request.Title, request.Text}, network)
}
