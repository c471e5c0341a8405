package observed

import "errors"

// Runtime errors are translated to these; compare with errors.Is. A call that timed out returns
// context.DeadlineExceeded.
var (
	// ErrNotFound is returned when a call names a sandbox, container or image
	// that the runtime does not have.
	ErrNotFound = errors.New("not found")
	// ErrUnavailable is returned when the runtime's socket does not respond.
	ErrUnavailable = errors.New("container runtime is not available")
	// ErrNoEvents is returned when the runtime has no container event stream, like containerd
	// before 1.7.
	ErrNoEvents = errors.New("container runtime has no event stream")
	// ErrRegistryUnavailable is returned when a pull cannot reach the registry, if the runtime
	// distinguishes that case.
	ErrRegistryUnavailable = errors.New("registry is not available")
	// ErrSignatureValidation is returned when the runtime does not trust an image's signature.
	ErrSignatureValidation = errors.New("signature validation failed")
)
