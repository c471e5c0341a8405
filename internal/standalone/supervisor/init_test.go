package supervisor

import (
	"testing"
	"time"
)

func TestAfterAgentEnds(t *testing.T) {
	failed := agentEnd{code: 1, hasNode: true}
	for name, test := range map[string]struct {
		state  initState
		end    agentEnd
		action initAction
		delay  time.Duration
	}{
		"a first start fails":              {initState{}, agentEnd{code: 1}, giveUp, 0},
		"the last good settings are next":  {initState{}, failed, startAgain, minStartBackoff},
		"those fail too":                   {initState{failures: 1}, failed, giveUp, 0},
		"pods run, and agents keep dying":  {initState{wasReady: true, failures: 20}, failed, startAgain, maxStartBackoff},
		"a crash after a long time":        {initState{wasReady: true, failures: 20}, agentEnd{code: 137, uptime: time.Hour}, startAgain, minStartBackoff},
		"a restart":                        {initState{wasReady: true}, agentEnd{}, startAgain, 0},
		"the operator takes the node down": {initState{wasReady: true}, agentEnd{wentDown: true}, awaitStart, 0},
	} {
		if action, delay := test.state.after(test.end); action != test.action || delay != test.delay {
			t.Errorf("%s: got action %d after %v, want %d after %v", name, action, delay, test.action, test.delay)
		}
	}
}
