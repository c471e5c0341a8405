package restic

import (
	"cmp"
	"encoding/json"
	"errors"
	"os/exec"
	"path"
	"regexp"
	"strings"
)

// The causes that an *Error can match.
var (
	ErrNoRepository = errors.New("there is no repository at this address")
	ErrLocked       = errors.New("another process has locked the repository")
	ErrPassword     = errors.New("the password is not that of the repository")
	ErrCredentials  = errors.New("the storage denies access")
	ErrFull         = errors.New("the storage is full")
	ErrUnreachable  = errors.New("the storage cannot be reached")
	// ErrTrafficLimit, ErrUnknownCA and ErrHostKey include their remedies, which are the same for a backup and a restore.
	ErrTrafficLimit = errors.New("the provider's limit on downloads or requests is reached: raise the limit in your account, or wait until it resets")
	ErrUnknownCA    = errors.New("the storage's certificate is from an unknown CA: for a private CA, add RESTIC_CACERT=/path/to/ca.pem to the environment file")
	ErrHostKey      = errors.New("ssh does not trust the server's host key: connect to the server once with ssh as root, and compare the fingerprint before you accept it")
	// ErrFile is for a file that cannot be read, or cannot be taken from the parent snapshot.
	ErrFile = errors.New("a file cannot be stored")
)

// An Error is a failure of restic.
type Error struct {
	Cause error // nil if it is none of the known causes
	// Message is restic's own message, in one line and without credentials.
	Message string

	// exitCode is 0 if restic was killed.
	exitCode int
	// last is the message with which restic has exited. Unlike the earlier messages, it begins with restic's own words.
	last string
}

func (e *Error) Error() string {
	if e.Cause == nil {
		return "restic: " + e.Message
	}
	return e.Cause.Error() + " (restic: " + e.Message + ")"
}

func (e *Error) Unwrap() error { return e.Cause }

// exitIncomplete is the exit code of a backup whose snapshot lacks some files. After forget, the same code means that
// the storage has not removed a snapshot.
const exitIncomplete = 3

var (
	causeOfExitCode = map[int]error{10: ErrNoRepository, 11: ErrLocked, 12: ErrPassword}

	trafficCapText = regexp.MustCompile(`(?i)(download|bandwidth|egress|traffic|transaction|daily)( \(class \w\))?[ _]?(cap|quota|limit)[ _]?exceeded`)
	rateLimitText  = regexp.MustCompile(`(?i)rate ?limit ?exceeded`)
	fullText       = regexp.MustCompile(`(?i)no space left|quota|insufficient storage|storage ?full|\(507\)|cap exceeded`)
	deniedText     = regexp.MustCompile(`(?i)access ?denied|access ?key ?id|signature|unauthorized|forbidden|\(40[13]\)|permission denied|` +
		`no credentials|authenticat`)
	unreachableText = regexp.MustCompile(`(?i)dial tcp|no such host|connection (refused|reset|closed|timed out)|timeout|unreachable|` +
		`no route to host|could not resolve`)
)

// causeOf recognizes the cause in a message about the storage, for which restic has no exit code.
func causeOf(message string) error {
	switch {
	case strings.Contains(message, "x509: certificate signed by unknown authority"):
		return ErrUnknownCA
	case strings.Contains(message, "Host key verification failed"):
		return ErrHostKey
	case trafficCapText.MatchString(message), rateLimitText.MatchString(message): // Providers call these limits caps and quotas too.
		return ErrTrafficLimit
	case fullText.MatchString(message):
		return ErrFull
	case unreachableText.MatchString(message):
		return ErrUnreachable
	case deniedText.MatchString(message):
		return ErrCredentials
	default:
		return nil
	}
}

var corruptFileText = regexp.MustCompile(`LoadRaw\(<(\w+)/(\w+)>\): invalid data`)

// CorruptFile returns the repository's file whose checksum an error reports as wrong: its kind, such as
// "snapshot" or "index", and the beginning of its name. For any other error, or nil, both are "".
func CorruptFile(err error) (kind, prefix string) {
	if failure, ok := errors.AsType[*Error](err); ok {
		if match := corruptFileText.FindStringSubmatch(failure.Message); match != nil {
			return match[1], match[2]
		}
	}
	return "", ""
}

// IsUnknownBlob reports whether a restore has failed because the repository's index is missing some data.
func IsUnknownBlob(err error) bool { return exitedWith(err, "Unknown blob ") }

// IsTarFailure reports whether a dump has failed to write a file's header, for example because tar cannot
// represent the name of an extended attribute. That says nothing about the repository.
func IsTarFailure(err error) bool { return exitedWith(err, "cannot dump file: writing header for ") }

// exitedWith matches only the beginning of restic's last message, because any other text may be the name of a file.
func exitedWith(err error, prefix string) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && strings.HasPrefix(failure.last, prefix)
}

// messages collects what restic writes to standard error, and ends a call that cannot succeed.
type messages struct {
	// maxRetries, strict, tolerate and observe are as in [call].
	maxRetries int
	strict     bool
	tolerate   func(file, message string) bool
	observe    func(message string)
	// secrets are the credentials to redact.
	secrets []string
	// abort kills restic.
	abort func()

	// retries counts the requests that restic has repeated.
	retries int
	// recent has the last messages, at most maxRecent.
	recent []string
	fatal  *Error // why the call was aborted
	// ignored is a failure to list snapshots, after which restic 0.19 exits with 0.
	ignored *Error
}

const (
	maxRecent        = 4
	maxMessageLength = 600
)

// add handles one line of standard error, which is JSON or plain text.
func (m *messages) add(line []byte) {
	var event struct {
		Type    string `json:"message_type"`
		Message string
		Item    string
		Error   struct{ Message string }
	}
	text := string(line)
	if json.Unmarshal(line, &event) == nil {
		text = cmp.Or(event.Message, event.Error.Message)
	}
	if event.Type == "error" && m.tolerate != nil && m.tolerate(event.Item, text) {
		return
	}
	diagnosis := m.clean(afterPath(text, event.Item))
	if event.Item != "" && !strings.Contains(text, event.Item) {
		text = event.Item + ": " + text
	}
	text = m.clean(text)
	if text == "" || m.fatal != nil || isStackFrame(line) {
		return
	}
	if m.observe != nil {
		m.observe(text)
	}
	m.recent = append(m.recent, text)
	m.recent = m.recent[max(len(m.recent)-maxRecent, 0):]

	_, reason, isRetry := strings.Cut(diagnosis, " returned error, retrying after ")
	switch {
	case trafficCapText.MatchString(diagnosis):
		// A cap lasts for hours, and restic would go on to report the data that it cannot load as damaged.
		m.abortWith(&Error{Cause: ErrTrafficLimit, Message: text})
	case isRetry:
		m.retries++
		_, reason, _ = strings.Cut(reason, ": ")
		cause := causeOf(reason)
		if errors.Is(cause, ErrFull) || m.retries == m.maxRetries {
			m.abortWith(&Error{Cause: cause, Message: reason})
		}
	case strings.HasPrefix(text, "could not load snapshots"):
		m.ignored = &Error{Cause: causeOf(text), Message: text}
	case m.strict && event.Type == "error" && strings.Contains(diagnosis, "no space left"):
		m.abortWith(&Error{Cause: ErrFull, Message: text})
	case m.strict && event.Type == "error":
		m.abortWith(&Error{Cause: ErrFile, Message: text})
	}
}

// afterPath returns what follows the path of a file in a message about that file. A pod chooses the path, which
// must not make the failure of one file look like a failure of the storage. file may be empty.
func afterPath(message, file string) string {
	// The message may have the path in its relative form.
	name := "/" + path.Base(file)
	if i := strings.LastIndex(message, name); file != "" && i >= 0 {
		return message[i+len(name):]
	}
	return message
}

// isStackFrame reports whether a line belongs to the stack trace that follows some of restic's errors.
func isStackFrame(line []byte) bool { return stackFrame.Match(line) }

var stackFrame = regexp.MustCompile(`^(\t.*\.(go|s):\d+|(github\.com|golang\.org)/\S+|(main|runtime)\.\S+)$`)

func (m *messages) abortWith(cause *Error) {
	m.abort()
	m.fatal = cause
}

// clean makes a message one line of bounded length, without credentials.
func (m *messages) clean(text string) string {
	for _, secret := range m.secrets {
		text = strings.ReplaceAll(text, secret, "[redacted]")
	}
	text, _, _ = strings.Cut(text, "\nIs there a repository")
	text, _, _ = strings.Cut(text, "\ngithub.com/")
	text = strings.TrimPrefix(strings.Join(strings.Fields(text), " "), "Fatal: ")
	if len(text) > maxMessageLength {
		text = strings.ToValidUTF8(text[:maxMessageLength], "") + "…"
	}
	return text
}

// failure returns the error of a restic subcommand that has exited with a failure.
func (m *messages) failure(subcommand string, exit *exec.ExitError) *Error {
	message := strings.Join(m.recent, "; ")
	if !exit.Exited() || message == "" {
		return &Error{Message: exit.Error()}
	}
	cause, isKnown := causeOfExitCode[exit.ExitCode()]
	switch {
	case subcommand == "backup" && exit.ExitCode() == exitIncomplete:
		cause = ErrFile
	case !isKnown:
		cause = causeOf(message)
	}
	return &Error{Cause: cause, Message: message, exitCode: exit.ExitCode(), last: m.recent[len(m.recent)-1]}
}
