//go:build full

package lifetime

import (
	"regexp"
	"time"
)

// expectReport carries out the directive of that name. Every application must serve meanwhile.
func (c *checker) expectReport(pattern string) *violation {
	want := regexp.MustCompile(".*" + pattern + ".*")
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(2 * time.Second) {
		_, pending, unsafe := c.observe()
		if unsafe != nil {
			return unsafe
		}
		if pending != nil {
			return violated(onlyCausePays, "%s", pending.detail)
		}

		s := c.host.status()
		problems := s.errors() + describe(s.Warnings)
		if line := want.FindString(problems); line != "" {
			c.host.t.Logf("      %s", line)
			return nil
		}
		if time.Now().After(deadline) {
			return violated(statusIsTrue, "no problem matches %q: %s", pattern, problems)
		}
	}
}

// checkBystanders carries out the directive of that name.
func (c *checker) checkBystanders() *violation {
	events, err := c.host.shell(`for reason in Evicted Preempted; do
		kubectl get events -A --no-headers --field-selector reason=$reason,metadata.namespace!=neighbour
	done`)
	if err != nil || events != "" {
		return violated(onlyCausePays, "%s%v", events, err)
	}
	return nil
}
