package joined

import (
	"context"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"
)

// agentEnv names the agentConfig file. When set, the test binary runs as an agent.
const agentEnv = "HOLDFAST_TEST_JOINED_AGENT"

// Main must be called from TestMain. It runs the tests or, in an agent process, the agent, and then
// returns.
func Main(m *testing.M) {
	if file := os.Getenv(agentEnv); file != "" {
		if err := runAgent(context.Background(), file); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	goleak.VerifyTestMain(m)
}
