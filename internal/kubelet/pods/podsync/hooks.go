package podsync

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// maxHookResponse is the number of bytes of a response that are drained so that the connection can
// be reused.
const maxHookResponse = 10 << 10

// hookClient returns a client for HTTP hooks, which speaks HTTP/2 without TLS if h2c is true. Like upstream's, it
// does not verify certificates: the address is the pod's own.
func hookClient(h2c bool) *http.Client {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(!h2c)
	protocols.SetUnencryptedHTTP2(h2c)
	return &http.Client{Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // see above
		DisableKeepAlives: true,
		Protocols:         protocols,
	}}
}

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
	req, err := hookRequest(ctx, c, get, ips)
	if err != nil {
		return err
	}
	if get.Protocol != nil && *get.Protocol == v1.HTTPProtocolHTTP2 {
		return sendHook(hookClient(true), req)
	}
	err = sendHook(s.cfg.HTTP, req)
	if !errors.Is(err, http.ErrSchemeMismatch) {
		return err
	}
	req = req.Clone(ctx)
	req.URL.Scheme = "http"
	req.Header.Del("Authorization") // never send credentials in plaintext
	if err := sendHook(s.cfg.HTTP, req); err != nil {
		return err
	}
	s.events.warn(pod, reason.LifecycleHTTPFallback, "request to HTTPS lifecycle hook %s got HTTP response, retry with HTTP succeeded", req.URL.Host)
	return nil
}

func sendHook(client doer, req *http.Request) error {
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxHookResponse))
	return errors.Join(err, resp.Body.Close())
}

func hookRequest(ctx context.Context, c *v1.Container, get *v1.HTTPGetAction, ips []string) (*http.Request, error) {
	host := get.Host
	if host == "" {
		if len(ips) == 0 {
			return nil, errors.New("the pod has no address")
		}
		host = ips[0]
	}

	port, err := hookPort(c, get.Port)
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(get.Path)
	if err != nil {
		target = &url.URL{Path: get.Path}
	}

	target.Scheme = strings.ToLower(string(get.Scheme))
	if target.Scheme == "" {
		target.Scheme = "http"
	}
	target.Host = net.JoinHostPort(host, strconv.Itoa(port))
	if !path.IsAbs(target.Path) {
		target.Path = "/" + target.Path
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "kube-lifecycle/holdfast")
	req.Header.Set("Accept", "*/*")
	for _, h := range get.HTTPHeaders {
		if http.CanonicalHeaderKey(h.Name) == "Host" {
			req.Host = h.Value
			continue
		}
		req.Header.Add(h.Name, h.Value)
	}
	return req, nil
}

// hookPort resolves a port number or name.
func hookPort(c *v1.Container, port intstr.IntOrString) (int, error) {
	number := port.IntValue()
	if port.Type == intstr.String {
		for _, p := range c.Ports {
			if p.Name == port.StrVal {
				number = int(p.ContainerPort)
			}
		}
	}
	if number < 1 || number > 65535 {
		return 0, fmt.Errorf("port %q is neither a number nor a port of container %s", port.String(), c.Name)
	}
	return number, nil
}
