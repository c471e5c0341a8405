package doctor

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Preflight returns an error, with remedies, if no container can run on this host.
func Preflight(cfg Config) error {
	found := blockers(ReadFiles(cfg, time.Now()))
	if len(found) == 0 {
		return nil
	}
	var message strings.Builder
	message.WriteString(`this host cannot run containers (see "holdfast doctor")`)
	for _, f := range found {
		fmt.Fprintf(&message, "\n%s: %s\n  why: %s\n  do:  %s", f.ID, f.Found, f.Why, f.Remedy)
	}
	return errors.New(message.String())
}

// blockers returns the findings under which no container can run. Other errors do not stop a start:
// a node on a nearly full disk must run to free space, and an external runtime may start late.
func blockers(h Host) []Finding {
	fatal := []func(Host) Finding{root, kernel, programs, controllers, overlay, iptables, bridge}
	if h.Endpoint == "" {
		fatal = append(fatal, privileges) // containers inherit them only from the private containerd
	}
	if h.Disk.ReadOnly {
		fatal = append(fatal, storage)
	}
	var found []Finding
	for _, check := range fatal {
		if f := check(h); f.Level == Error {
			found = append(found, f)
		}
	}
	return found
}
