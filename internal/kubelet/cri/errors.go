package cri

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	crierrors "k8s.io/cri-api/pkg/errors"
)

// A callError is the runtime's error message with the sentinel that it maps to.
type callError struct {
	text string
	kind error // nil if no sentinel applies
}

func (e *callError) Error() string { return e.text }
func (e *callError) Unwrap() error { return e.kind }

// translate converts a gRPC error to a callError. It drops the "rpc error: code" prefix, which is
// noise in an event.
func translate(err error) error {
	if err == nil {
		return nil
	}
	s := status.Convert(err)
	e := &callError{text: s.Message()}
	switch s.Code() {
	case codes.NotFound:
		e.kind = ErrNotFound
	case codes.Unavailable:
		e.kind = ErrUnavailable
	case codes.DeadlineExceeded:
		e.kind = context.DeadlineExceeded
	case codes.Canceled:
		e.kind = context.Canceled
	default:
		e.kind = pullSentinel(e.text)
	}
	if e.text == "" {
		e.text = s.Code().String()
	}
	return e
}

// pullSentinel returns the sentinel for a pull error, which CRI identifies by the prefix of its
// message.
func pullSentinel(text string) error {
	switch {
	case strings.HasPrefix(text, crierrors.ErrRegistryUnavailable.Error()):
		return ErrRegistryUnavailable
	case strings.HasPrefix(text, crierrors.ErrSignatureValidationFailed.Error()):
		return ErrSignatureValidation
	default:
		return nil
	}
}

// ignoreNotFound returns nil if err is ErrNotFound, and err otherwise.
func ignoreNotFound(err error) error {
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}
