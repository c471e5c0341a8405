// Command holdfast-notify sends one message to a notification service. It reads the service's URL and
// the message as JSON from standard input, because the URL holds credentials. Without a text it only
// validates the URL.
//
// It is a program and a module of its own so that its library costs the agent no memory.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/nicholas-fedor/shoutrrr/pkg/router"
	"github.com/nicholas-fedor/shoutrrr/pkg/types"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	var request struct{ URL, Title, Text string }
	if err := json.NewDecoder(os.Stdin).Decode(&request); err != nil {
		return fmt.Errorf("read the request: %w", err)
	}
	service, err := router.NewWithOptions(nil, types.SenderOptions{}, request.URL)
	if err != nil || request.Text == "" {
		return err
	}
	params := types.Params{}
	params.SetTitle(request.Title)
	return errors.Join(service.Send(request.Text, &params)...)
}
