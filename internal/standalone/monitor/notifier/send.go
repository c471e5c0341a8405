package notifier

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// BinaryName is the program that sends messages, in the runtime directory.
const BinaryName = "holdfast-notify"

// requestTimeout bounds a message or a heartbeat.
const requestTimeout = 30 * time.Second

// Send sends a message to a service with the program at the path binary. A message without a text
// only validates the URL. The error holds none of the URL's credentials.
func Send(ctx context.Context, binary, serviceURL string, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := json.Marshal(map[string]string{"url": serviceURL, "title": m.Title, "text": m.Text})
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, binary)
	cmd.Stdin = bytes.NewReader(request)
	out, err := cmd.CombinedOutput()
	if reason := strings.Join(strings.Fields(string(out)), " "); err != nil && reason != "" {
		return errors.New(redact(reason, serviceURL))
	}
	return cmp.Or(context.Cause(ctx), err)
}

// Beat requests a heartbeat URL. The error holds none of the URL's credentials.
func Beat(ctx context.Context, heartbeatURL string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, heartbeatURL, nil)
	if err != nil {
		return errors.New(redact(err.Error(), heartbeatURL))
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return errors.New(redact(err.Error(), heartbeatURL))
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("the server responds with status %d", response.StatusCode)
	}
	return nil
}

// redact removes from text whatever could be a secret in a URL. Services put tokens into any part of
// it, so only the scheme and a host name or address are retained.
func redact(text, serviceURL string) string {
	const minSecretLength = 4
	_, rest, _ := strings.Cut(serviceURL, "://")
	var host string
	if u, err := url.Parse(serviceURL); err == nil && strings.Contains(u.Hostname(), ".") {
		host = u.Hostname()
	}
	var secrets []string
	for _, part := range strings.FieldsFunc(rest, func(r rune) bool { return strings.ContainsRune("/:@?&=#,", r) }) {
		if len(part) < minSecretLength || part == host {
			continue
		}
		secrets = append(secrets, part)
		if decoded, err := url.QueryUnescape(part); err == nil {
			secrets = append(secrets, decoded)
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, secret := range secrets {
		text = strings.ReplaceAll(text, secret, "***")
	}
	return text
}

// Name identifies the i-th configured URL to an operator, without its credentials.
func Name(i int, serviceURL string) string {
	scheme, _, _ := strings.Cut(serviceURL, "://")
	return fmt.Sprintf("notifications.urls[%d] (%s)", i, scheme)
}
