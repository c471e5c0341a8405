// Package wsbridge connects clients that speak the WebSocket protocols of KEP-4006 to container
// runtimes, which speak only SPDY and older WebSocket protocols.
//
// Libraries implement both ends; this package connects them. k8s.io/apiserver has an equivalent,
// but in a package that links every API group (see package kubeapi). Nothing of the client's
// request is forwarded except the protocols that it offers. Callers must authorize requests and
// close idle connections.
package wsbridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	protocol "k8s.io/apimachinery/pkg/util/remotecommand"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/client-go/util/exec"
	"k8s.io/streaming/pkg/httpstream/wsstream"
)

// Streams says which streams a command has.
type Streams struct{ Stdin, Stdout, Stderr, TTY bool }

// Command serves a v5.channel.k8s.io request from the runtime's exec or attach session, and returns
// when either side closes. It always responds to the client; the error is for logging, and a
// non-zero exit code is not an error.
func Command(w http.ResponseWriter, r *http.Request, session Session, streams Streams) error {
	conn := wsstream.NewConn(map[string]wsstream.ChannelProtocolConfig{
		protocol.StreamProtocolV5Name: {Binary: true, Channels: streams.channels()},
	})
	_, channels, err := conn.Open(w, r)
	if err != nil {
		return fmt.Errorf("accept the WebSocket: %w", err)
	}
	defer func() { _ = conn.Close() }() // the client may have closed it first

	// An empty message tells the client that the session is open.
	if _, err := channels[streams.firstOutput()].Write(nil); err != nil {
		return fmt.Errorf("greet the client: %w", err)
	}
	err = run(r.Context(), session, streams.options(channels))
	result := statusOf(err)
	// This write has no deadline, because a client that reads slowly, as with a pager, may mistake a missing
	// status for success.
	message, _ := json.Marshal(result)                 // a Status always encodes
	_, _ = channels[protocol.StreamErr].Write(message) // the client may have disconnected
	if r.Context().Err() != nil || result.Reason == protocol.NonZeroExitCodeReason {
		return nil
	}
	return err
}

func run(ctx context.Context, session Session, options remotecommand.StreamOptions) error {
	transport, upgrader, err := spdy.RoundTripperFor(&rest.Config{
		Proxy:           http.ProxyURL(nil), // the runtime is on this host
		TLSClientConfig: rest.TLSClientConfig{CAData: session.CA},
	})
	if err != nil {
		return err
	}
	executor, err := remotecommand.NewSPDYExecutorRejectRedirects(transport, upgrader, http.MethodPost, session.URL)
	if err != nil {
		return err
	}
	return executor.StreamWithContext(ctx, options)
}

// channels ignores unused input streams, because one unread message would block all others.
func (s Streams) channels() []wsstream.ChannelType {
	channels := []wsstream.ChannelType{
		protocol.StreamStdIn:  wsstream.IgnoreChannel,
		protocol.StreamStdOut: wsstream.WriteChannel,
		protocol.StreamStdErr: wsstream.WriteChannel,
		protocol.StreamErr:    wsstream.WriteChannel,
		protocol.StreamResize: wsstream.IgnoreChannel,
	}
	if s.Stdin {
		channels[protocol.StreamStdIn] = wsstream.ReadChannel
	}
	if s.TTY {
		channels[protocol.StreamResize] = wsstream.ReadChannel
	}
	return channels
}

func (s Streams) firstOutput() int {
	switch {
	case s.Stdout:
		return protocol.StreamStdOut
	case s.Stderr:
		return protocol.StreamStdErr
	}
	return protocol.StreamErr
}

func (s Streams) options(channels []io.ReadWriteCloser) remotecommand.StreamOptions {
	options := remotecommand.StreamOptions{Tty: s.TTY}
	if s.Stdin {
		options.Stdin = channels[protocol.StreamStdIn]
	}
	if s.Stdout {
		options.Stdout = channels[protocol.StreamStdOut]
	}
	if s.Stderr {
		options.Stderr = channels[protocol.StreamStdErr]
	}
	if s.TTY {
		options.TerminalSizeQueue = newSizes(channels[protocol.StreamResize])
	}
	return options
}

// maxSizeBytes bounds one encoded terminal size, which needs 31 bytes.
const maxSizeBytes = 1 << 10

// sizes decodes terminal sizes from a stream of JSON objects.
type sizes struct {
	limit   *io.LimitedReader
	decoder *json.Decoder
}

func newSizes(channel io.Reader) sizes {
	limit := &io.LimitedReader{R: channel}
	return sizes{limit, json.NewDecoder(limit)}
}

// Next returns nil once the channel is closed. Everything after an invalid size is discarded.
func (s sizes) Next() *remotecommand.TerminalSize {
	var size remotecommand.TerminalSize
	s.limit.N = maxSizeBytes
	if err := s.decoder.Decode(&size); err != nil {
		_, _ = io.Copy(io.Discard, s.limit.R)
		return nil
	}
	return &size
}

// statusOf returns the Status that reports a command's result in v4.channel.k8s.io and later.
func statusOf(err error) metav1.Status {
	if err == nil {
		return metav1.Status{Status: metav1.StatusSuccess}
	}
	if statusErr, ok := errors.AsType[*apierrors.StatusError](err); ok {
		return statusErr.Status()
	}
	exit, ok := errors.AsType[exec.CodeExitError](err)
	if !ok {
		return apierrors.NewInternalError(err).Status()
	}
	return metav1.Status{
		Status: metav1.StatusFailure, Reason: protocol.NonZeroExitCodeReason,
		Message: "command terminated with non-zero exit code: " + exit.Error(),
		Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: protocol.ExitCodeCauseType, Message: strconv.Itoa(exit.Code)}}},
	}
}
