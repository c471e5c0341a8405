package podsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podconn"
)

// maxHookResponse is the number of bytes of a response that a hook waits for.
const maxHookResponse = 10 << 10

// A hookTarget is the container for which a lifecycle hook runs.
type hookTarget struct {
	containerID string
	ips         []string // the pod's IPs
}

// runHook runs a lifecycle hook to completion.
func (s *Syncer) runHook(ctx context.Context, pod *v1.Pod, c *v1.Container, h *v1.LifecycleHandler, target hookTarget) error {
	switch {
	case h.Exec != nil:
		stdout, stderr, code, err := s.cfg.Runtime.ExecSync(ctx, target.containerID, h.Exec.Command, 0)
		if err == nil && code != 0 {
			err = fmt.Errorf("command %q exited with %d: %q", h.Exec.Command, code, string(stdout)+string(stderr))
		}
		return err
	case h.HTTPGet != nil:
		return s.httpHook(ctx, pod, c, h.HTTPGet, target.ips)
	case h.Sleep != nil:
		timer := time.NewTimer(time.Duration(h.Sleep.Seconds) * time.Second)
		defer timer.Stop()
		select {
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	default:
		return errors.New("unsupported lifecycle hook type")
	}
}

// httpHook sends a hook's request. As upstream, any response is a success, and an HTTPS request
// that gets an HTTP response is retried over HTTP.
func (s *Syncer) httpHook(ctx context.Context, pod *v1.Pod, c *v1.Container, get *v1.HTTPGetAction, ips []string) error {
	var podIP string
	if len(ips) > 0 {
		podIP = ips[0]
	}
	req, err := podconn.NewRequest(ctx, get, c, podIP, "lifecycle")
	if err != nil {
		return err
	}
	err = sendHook(s.cfg.HTTP, req, get.Protocol)
	if !errors.Is(err, http.ErrSchemeMismatch) {
		return err
	}

	req = req.Clone(ctx)
	req.URL.Scheme = "http"
	req.Header.Del("Authorization") // never send credentials in plaintext
	if err := sendHook(s.cfg.HTTP, req, get.Protocol); err != nil {
		return err
	}
	s.events.warn(pod, reason.LifecycleHTTPFallback, "request to HTTPS lifecycle hook %s got HTTP response, retry with HTTP succeeded", req.URL.Host)
	return nil
}

// sendHook sends a request and waits for the body, which a server may hold open until the hook's work is done. An
// error in the body is ignored: the server may well exit in response to its preStop hook.
func sendHook(client doer, req *http.Request, protocol *v1.HTTPProtocol) error {
	resp, err := client.Do(req, protocol)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	_, _ = io.CopyN(io.Discard, resp.Body, maxHookResponse)
	return nil
}
