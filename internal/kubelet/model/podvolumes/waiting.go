package podvolumes

import (
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// ErrWaiting matches the error of a volume that needs a missing or unready API object. It clears
// when the object is created or becomes ready.
var ErrWaiting = errors.New("waiting for an API object")

// ErrInProgress matches the error of a wait that ended while no volume operation had failed or was stuck.
var ErrInProgress = errors.New("volume operations are in progress")

// ErrCannotGrow matches the error of an infeasible expansion. Retrying does not help: the claim
// must request less, or the device must be enlarged.
var ErrCannotGrow = errors.New("the volume cannot grow so far")

// ErrGrowsLater matches the error of a volume that cannot be expanded online. It is expanded when
// the next pod mounts it.
var ErrGrowsLater = errors.New("the volume cannot grow while it is in use")

// errNoKey ends the error of a key that a ConfigMap or Secret lacks.
var errNoKey = errors.New(reason.NotFound)

// A WaitingError identifies the object that a volume is waiting for.
type WaitingError struct {
	Ref    Ref
	Volume string // name in the pod's spec
	Err    error
}

func (e *WaitingError) Error() string {
	return fmt.Sprintf("waiting for %s (%s): %s", e.Ref, Describe(e.Volume), e.Why())
}

// Why describes the problem with the object.
func (e *WaitingError) Why() string {
	// For a token or a certificate, NotFound may refer to another object: the pod or the request.
	if apierrors.IsNotFound(e.Err) && e.Ref.Kind != RefServiceAccount && e.Ref.Kind != RefPodCertificate {
		return reason.NotFound
	}
	return e.Err.Error()
}

// IsMissing reports whether a ConfigMap or Secret, or one of its keys, is known not to exist.
func (e *WaitingError) IsMissing() bool {
	isConfig := e.Ref.Kind == RefConfigMap || e.Ref.Kind == RefSecret
	return isConfig && (apierrors.IsNotFound(e.Err) || errors.Is(e.Err, errNoKey))
}

// Is matches ErrWaiting.
func (e *WaitingError) Is(target error) bool { return target == ErrWaiting }

func (e *WaitingError) Unwrap() error { return e.Err }

// Waiting returns every WaitingError in err's tree.
func Waiting(err error) []*WaitingError {
	switch e := err.(type) { //nolint:errorlint // it walks the tree itself
	case nil:
		return nil
	case *WaitingError:
		return []*WaitingError{e}
	case interface{ Unwrap() []error }:
		var all []*WaitingError
		for _, part := range e.Unwrap() {
			all = append(all, Waiting(part)...)
		}
		return all
	}
	return Waiting(errors.Unwrap(err))
}
