package notifier

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/remote"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// BinaryName is the program that sends messages, in the runtime directory.
const BinaryName = "holdfast-notify"

// exitRejected is that program's exit code for a message whose content the service rejects.
const exitRejected = 3

// requestTimeout bounds a message or a heartbeat.
const requestTimeout = 30 * time.Second

// Send sends a message to a service with the program at the path binary. A message without a text
// only checks the URL, without connecting. The error contains none of the URL's credentials.
func Send(ctx context.Context, binary, serviceURL string, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := json.Marshal(map[string]string{"url": serviceURL, "title": m.Title, "text": m.Text})
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, binary)
	cmd.Stdin = bytes.NewReader(request)
	out, err := child.CombinedOutput(cmd)
	reason, retryAfter, _ := strings.Cut(string(out), "\nRetry-After: ")
	reason = strings.Join(strings.Fields(reason), " ")
	if err == nil || reason == "" {
		return cmp.Or(context.Cause(ctx), err)
	}
	err = &sendError{reason: redact(reason, serviceURL), rejected: cmd.ProcessState.ExitCode() == exitRejected}
	return remote.RetryAfter(err, strings.TrimSpace(retryAfter))
}

// errRejected is matched by the error of a message that the service rejects for its content.
var errRejected = errors.New("the service rejects the message")

// A sendError is a failure that the sending program has explained.
type sendError struct {
	reason   string
	rejected bool
}

func (e *sendError) Error() string { return e.reason }

func (e *sendError) Is(target error) bool { return e.rejected && target == errRejected }

// Name identifies the i-th configured URL to an operator, without its credentials.
func Name(i int, serviceURL string) string {
	scheme, _, _ := strings.Cut(serviceURL, "://")
	return fmt.Sprintf("notifications.urls[%d] (%s)", i, scheme)
}
