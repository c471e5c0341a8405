// Package pullerror decides what follows from a failed image pull. The CRI carries only the runtime's
// message, so the functions match the messages of containerd and CRI-O, and what [WithEndpoints] adds to them.
package pullerror

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// rejection matches the status codes 401, 403 and 404, and the words into which the runtimes translate them.
var rejection = regexp.MustCompile(`(?m)(^| )40[134] [A-Z(]|[: ] ?not found($|[;: ])|authorization failed|access denied|(manifest|name) unknown| (unauthorized|denied): `)

const endpointsPrefix, endpointSeparator = "; endpoints: ", "; "

// An Endpoint is a mirror or a registry at which a pull has failed.
type Endpoint struct{ Host, Cause string }

// WithEndpoints appends the failure of each endpoint to the message of a pull. The registry's own is the last.
func WithEndpoints(message string, endpoints []Endpoint) string {
	parts := make([]string, len(endpoints))
	for i, e := range endpoints {
		parts[i] = e.Host + ": " + strings.ReplaceAll(e.Cause, endpointSeparator, ", ")
	}
	return message + endpointsPrefix + strings.Join(parts, endpointSeparator)
}

// IsRejection reports whether the registry has responded with 401, 403 or 404. Any other failure says
// nothing about the image, or about the pod's right to use it.
func IsRejection(err error) bool {
	// containerd prefers a mirror's 404 to the failure of a registry that it could not reach.
	message, endpoints, hasMirrors := strings.Cut(err.Error(), endpointsPrefix)
	if !rejection.MatchString(message) {
		return false
	}
	failures := strings.Split(endpoints, endpointSeparator)
	return !hasMirrors || rejection.MatchString(failures[len(failures)-1])
}

// denial matches the status codes 401 and 403, and the words into which the runtimes translate them.
var denial = regexp.MustCompile(`(^| )40[13]( [A-Z(]|: )|authorization failed|access denied| (unauthorized|denied): `)

// IsDenial reports whether a message says that a server has denied access.
func IsDenial(message string) bool { return denial.MatchString(message) }

// credentialsNote matches what WithCredentials adds.
var credentialsNote = regexp.MustCompile(` \(access was denied to the credentials from ([^()]+)\)`)

// WithCredentials names the origin of the credentials of a request in its error, if the error denies access.
// An expired login looks like a private image otherwise.
func WithCredentials(err error, origin string) error {
	return fmt.Errorf("%w%s", err, CredentialsNote(err.Error(), origin))
}

// CredentialsNote returns the text that [WithCredentials] appends to a message, which may be empty.
func CredentialsNote(message, origin string) string {
	if origin == "" || !IsDenial(message) {
		return ""
	}
	return " (access was denied to the credentials from " + origin + ")"
}

// AnonymousMirrorHint is the remedy for a mirror that has denied access, and was sent no credentials.
const AnonymousMirrorHint = "list it under images.credentials, or set images.forwardCredentials to send it the registry's"

// anonymousMirrorNote matches the result of AnonymousMirrorNote.
var anonymousMirrorNote = regexp.MustCompile(` \(the mirror (\S+) has no credentials: `)

// AnonymousMirrorNote returns the text to append to the error of a pull that such a mirror has denied.
func AnonymousMirrorNote(host string) string {
	return " (the mirror " + host + " has no credentials: " + AnonymousMirrorHint + ")"
}

// AnonymousMirror returns the host of an [AnonymousMirrorNote] in a message, or "".
func AnonymousMirror(message string) string {
	if match := anonymousMirrorNote.FindStringSubmatch(message); match != nil {
		return match[1]
	}
	return ""
}

// DeniedCredentials returns the origins that [WithCredentials] has added to a message.
func DeniedCredentials(message string) (origins []string) {
	for _, match := range credentialsNote.FindAllStringSubmatch(message, -1) {
		if !slices.Contains(origins, match[1]) {
			origins = append(origins, match[1])
		}
	}
	return origins
}

// hiccup matches the status codes of an overloaded server, and a connection that has ended too early.
var hiccup = regexp.MustCompile(`(^| )(408|50[0234])( [A-Z(]|: )|connection reset by peer|[: ]EOF($|[ ;\n])`)

// MayBeBrief reports whether the registry has throttled or dropped a request, so that an attempt a few seconds
// later may succeed.
func MayBeBrief(err error) bool {
	return rateLimit.MatchString(err.Error()) || (hiccup.MatchString(err.Error()) && !IsRejection(err))
}

// rateLimit matches the status code 429, and the registry's error code for it.
var rateLimit = regexp.MustCompile(`(^| )429 [A-Z(]|(?i:too many requests|toomanyrequests)`)

const (
	minBackoff = 2 * time.Second
	// maxBackoff is also the limit for the pulls of a starting container.
	maxBackoff = 5 * time.Minute
	// maxRateLimitBackoff allows at most 22 attempts in six hours, in which Docker Hub grants 100 anonymous pulls.
	maxRateLimitBackoff = time.Hour
)

// Backoff returns the delay after the given failed attempt, counted from 1, to pull an image that no
// container waits for. The delay grows longer while the registry or a mirror responds with 429.
func Backoff(attempt int, err error) time.Duration {
	limit := maxBackoff
	if rateLimit.MatchString(err.Error()) {
		limit = maxRateLimitBackoff
	}
	return retry.JitteredBackoff(attempt, minBackoff, limit)
}
