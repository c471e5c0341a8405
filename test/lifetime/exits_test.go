//go:build full

package lifetime

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"time"
)

// expectExit carries out the directive of that name.
func (c *checker) expectExit(arg string) *violation {
	pattern, command, _ := strings.Cut(arg, " ")
	began := time.Now()
	if v := c.runShell(command); v != nil {
		return v
	}
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(time.Second) {
		exits := c.host.exitsSince(began)
		if slices.ContainsFunc(exits, regexp.MustCompile("^"+pattern+"$").MatchString) {
			return nil
		}
		if time.Now().After(deadline) {
			return violated(exitsAreRecorded, "the new exits are %q, want %s", exits, pattern)
		}
	}
}

// exitsSince returns the journal's entries as "POD/ENDER", or none if the node does not respond.
func (h *host) exitsSince(since time.Time) (exits []string) {
	var past []struct {
		Pod   string
		Until time.Time
		Exit  *struct{ EndedBy string }
	}
	out, _ := h.shell("holdfast status --past -o json")
	_ = json.Unmarshal([]byte(out), &past)
	for _, p := range past {
		if p.Exit != nil && p.Until.After(since) {
			exits = append(exits, p.Pod+"/"+p.Exit.EndedBy)
		}
	}
	return exits
}
