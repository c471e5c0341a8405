package supervisor

import (
	"net"
	"os"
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
		if action, delay := test.state.decide(test.end); action != test.action || delay != test.delay {
			t.Errorf("%s: got action %d after %v, want %d after %v", name, action, delay, test.action, test.delay)
		}
	}
}

func TestHasListener(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket must be short
	if err := os.Mkdir("node", 0o755); err != nil {
		t.Fatal(err)
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: "node/containerd.sock"})
	if err != nil {
		t.Fatal(err)
	}
	if !hasListener(".") {
		t.Error("a running node was not found")
	}
	listener.SetUnlinkOnClose(false)
	if err := listener.Close(); err != nil {
		t.Fatal(err)
	}
	if hasListener(".") {
		t.Error("the socket of a killed node counts as a running node")
	}
}
