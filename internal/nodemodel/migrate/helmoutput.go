package migrate

import (
	"regexp"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Releases before 0.8.0 have stored Helm's errors unmasked. The secret values of that time are unknown, so Helm's
// output is removed from those messages altogether.

// removed stands for Helm's output in a message.
const removed = "Helm's message was removed when Holdfast was upgraded, because it could contain secrets"

// helmFailure matches the failure of a Helm command. Its first group is the part that Holdfast has written.
var helmFailure = regexp.MustCompile(`(?s)(the (?:installation|upgrade|rollback|removal) failed(?:: the hook \S+ \S+ did not succeed)?): .*`)

// withoutOutput returns a message without Helm's output. It leaves other messages unchanged.
func withoutOutput(message string) string {
	return helmFailure.ReplaceAllString(message, "$1: "+removed)
}

// chartMessage is [withoutOutput] for a message that is known to come from Helm.
func chartMessage(message string) string {
	if !helmFailure.MatchString(message) {
		return removed // the error of a dry run has no prefix
	}
	return withoutOutput(message)
}

// ProblemMessage returns the message of a problem in a history/problems.json that has no key "masked".
func ProblemMessage(p health.Problem) string {
	if p.Code == health.HelmReleaseFailed || p.Code == health.HelmObjectMissing {
		return chartMessage(p.Message)
	}
	return withoutOutput(p.Message)
}
