package podrun

import "fmt"

// The exit codes that are not a container's own. The help of "holdfast run" lists them for users.
const (
	CodeInvalid  = 120 // the documents are invalid; nothing was started
	CodeImage    = 121 // an image could not be pulled
	CodeRejected = 122 // the pod was unschedulable, rejected or evicted
	CodeStart    = 123 // a container could not be created or started
	CodeTimeout  = 124 // a deadline was exceeded, as in timeout(1)
	CodeFailed   = 125 // the node or the API failed, as in "docker run"
)

// A Failure is the cause and the exit code of an unsuccessful run.
type Failure struct {
	Code int
	Err  error
}

// Error returns the cause's message.
func (f *Failure) Error() string { return f.Err.Error() }

// Unwrap returns the cause.
func (f *Failure) Unwrap() error { return f.Err }

// ExitCode returns the exit code for the command.
func (f *Failure) ExitCode() int { return f.Code }

func failf(code int, format string, args ...any) *Failure {
	return &Failure{code, fmt.Errorf(format, args...)}
}
