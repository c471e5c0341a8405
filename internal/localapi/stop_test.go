package localapi

import (
	"context"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A stop during the post-start hooks must not end the process.
func TestStopWhileStarting(t *testing.T) {
	s, err := New(testConfig(t.TempDir(), testLog))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- s.Run(ctx) }()
	testkit.Until(t, "the server is built", func() bool { return s.api.Load() != nil })
	cancel()
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}
