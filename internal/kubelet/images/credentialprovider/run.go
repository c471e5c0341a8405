package credentialprovider

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	credentialproviderapi "k8s.io/kubelet/pkg/apis/credentialprovider/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

const (
	maxResponseBytes = 1 << 20 // limits a plugin's standard output
	maxStderrBytes   = 1 << 10 // limits how much of its standard error is logged
	// outputWaitDelay is how long to wait for the output pipes to close after a plugin has exited,
	// since a child process may leave them open.
	outputWaitDelay = time.Second
)

// run sends one request to the plugin and decodes the response.
func (p *provider) run(ctx context.Context, repository string, id *identity) (*credentialproviderapi.CredentialProviderResponse, error) {
	request, err := json.Marshal(&credentialproviderapi.CredentialProviderRequest{
		TypeMeta:            metav1.TypeMeta{APIVersion: p.APIVersion, Kind: "CredentialProviderRequest"},
		Image:               repository,
		ServiceAccountToken: id.token, ServiceAccountAnnotations: id.annotations,
	})
	if err != nil {
		return nil, err
	}
	output, err := p.execute(ctx, request)
	if err != nil {
		return nil, err
	}
	return decode(output, p.APIVersion)
}

// execute runs the plugin with request on standard input and returns its standard output.
func (p *provider) execute(ctx context.Context, request []byte) ([]byte, error) {
	cfg := &p.plugins.cfg
	limited, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	cmd := exec.CommandContext(limited, filepath.Join(cfg.Providers.BinDir, p.Name), p.Args...)
	cmd.Env = append([]string{}, cfg.Environ...)
	for _, e := range p.Env {
		cmd.Env = append(cmd.Env, e.Name+"="+e.Value)
	}

	stdout := &limitedBuffer{max: maxResponseBytes}
	stderr := &limitedBuffer{max: maxStderrBytes, discard: true}
	cmd.Stdin = bytes.NewReader(request)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	// A separate process group lets cancellation kill the plugin's children too.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = outputWaitDelay

	start := time.Now()
	err := child.Run(cmd)
	p.plugins.metrics.duration.WithLabelValues(p.Name).Observe(time.Since(start).Seconds())
	if errors.Is(err, exec.ErrWaitDelay) {
		// The plugin itself succeeded, but a child still has its output open. Kill the process group.
		err = cmd.Cancel()
	}

	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case limited.Err() != nil:
		err = fmt.Errorf("no response within %v", cfg.Timeout)
	case stdout.exceeded:
		err = fmt.Errorf("response has more than %d bytes", maxResponseBytes)
	}
	if err != nil {
		p.plugins.metrics.errors.WithLabelValues(p.Name).Inc()
		if message := strings.TrimSpace(stderr.buf.String()); message != "" {
			// Standard error may contain the node's secrets, so it is logged but left out of the
			// error, which the pod's owner can read.
			cfg.Log.Warn("image credential provider wrote to standard error", "object", p.Name, "output", message)
			err = fmt.Errorf("%w (see the node's log for the plugin's output)", err)
		}
		return nil, err
	}
	return stdout.buf.Bytes(), nil
}

// errInvalidResponse omits details because the response contains credentials.
var errInvalidResponse = errors.New("response is not a valid CredentialProviderResponse: a field is unknown or has the wrong type, or the JSON is malformed")

// decode decodes a response, which must have the request's API version.
func decode(data []byte, version string) (*credentialproviderapi.CredentialProviderResponse, error) {
	var head metav1.TypeMeta
	if err := json.Unmarshal(data, &head); err != nil {
		return nil, errInvalidResponse
	}
	if head.APIVersion != version || head.Kind != "CredentialProviderResponse" {
		return nil, fmt.Errorf("response is a %q of %q: want a CredentialProviderResponse of %q", truncate(head.Kind), truncate(head.APIVersion), version)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	resp := &credentialproviderapi.CredentialProviderResponse{}
	if err := dec.Decode(resp); err != nil {
		return nil, errInvalidResponse
	}
	if dec.More() {
		return nil, errInvalidResponse
	}
	if resp.CacheDuration != nil && resp.CacheDuration.Duration < 0 {
		return nil, fmt.Errorf("response has a negative cacheDuration, %v", resp.CacheDuration.Duration)
	}
	return resp, nil
}

// truncate shortens untrusted text for an error message.
func truncate(text string) string {
	if len(text) > 80 {
		return text[:80] + "…"
	}
	return text
}

// limitedBuffer stores at most max bytes. Further writes fail or, if discard is set, are dropped.
// The buffer is not embedded because its ReadFrom method would bypass the limit.
type limitedBuffer struct {
	buf      bytes.Buffer
	max      int
	discard  bool
	exceeded bool
}

func (b *limitedBuffer) Write(data []byte) (int, error) {
	remaining := b.max - b.buf.Len()
	if len(data) <= remaining {
		return b.buf.Write(data)
	}
	b.exceeded = true
	if !b.discard {
		return 0, errors.New("output limit exceeded")
	}
	b.buf.Write(data[:max(remaining, 0)])
	return len(data), nil
}
