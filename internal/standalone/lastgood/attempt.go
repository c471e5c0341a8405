package lastgood

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// startTimeout is how long a start must have lasted for a signal to count as its failure. The signal alone
// does not show a failure: systemd sends the same signal to a start that hangs as to a start that an
// operator stops.
const startTimeout = 5 * time.Minute

// An attempt is a start with new settings that has not reached a ready node. It is recorded before the
// start, so that a crash counts too. The record is in the run directory, so that a full disk does not
// matter.
//
// Without the record, the new settings are merely tried again. Failures to write it are therefore
// ignored.
type attempt struct {
	// Digest identifies the settings of the start.
	Digest string `json:"digest"`
	// Error says why the start has failed.
	Error string `json:"error"`
}

func attemptFile(in *instance.Instance) string { return in.Run("attempt.json") }

// digest identifies settings without revealing their credentials.
func digest(cfg nodeconfig.Config) string {
	data, _ := json.Marshal(cfg) // the settings were decoded from JSON
	return fmt.Sprintf("%x", sha256.Sum256(data))
}

// readAttempt returns the zero value if there is no record.
func readAttempt(in *instance.Instance) attempt {
	var a attempt
	data, err := os.ReadFile(attemptFile(in))
	if err != nil || json.Unmarshal(data, &a) != nil {
		return attempt{}
	}
	return a
}

func (a attempt) write(in *instance.Instance) {
	data, _ := json.Marshal(a) // it has only strings
	_ = os.MkdirAll(in.Run(), 0o711)
	_ = os.WriteFile(attemptFile(in), data, 0o600)
}

// EndAttempt records that the settings of the current start are not to blame for a later exit.
func EndAttempt(in *instance.Instance) { _ = os.Remove(attemptFile(in)) }

// RecordExit completes the record of a start for which Choose has selected new settings. ran is how long
// the agent has run, and exit is its error. RecordExit does nothing if the node was ready meanwhile.
func RecordExit(cfg nodeconfig.Config, ran time.Duration, exit error) {
	in, err := instance.Open(cfg.RootDir)
	if err != nil {
		return
	}
	a := readAttempt(in)
	if a.Digest != digest(cfg) {
		return
	}
	a.Error = failureOf(ran, exit)
	if a.Error == "" {
		EndAttempt(in)
		return
	}
	a.write(in)
}

// failureOf describes the end of a start that was never ready. It returns "" if the settings cannot be
// the cause.
func failureOf(ran time.Duration, exit error) string {
	switch {
	case errors.Is(exit, instance.ErrRunning):
		return ""
	case exit != nil:
		return exit.Error()
	case ran >= startTimeout:
		return "the node was not ready after " + ran.Round(time.Minute).String()
	default:
		return ""
	}
}
