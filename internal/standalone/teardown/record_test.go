package teardown

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The records of the applications are damaged, so each attempt to record their data shows in the output.
func TestDownRecordsDataUnlessTheAgentHas(t *testing.T) {
	for name, tc := range map[string]struct {
		end              lastrun.End
		isShutdown, want bool
	}{
		"after a crash":      {end: lastrun.Unrecorded, want: true},
		"after SIGTERM":      {end: lastrun.Signal, want: true},
		"after another down": {end: lastrun.Down},
		"at a shutdown":      {end: lastrun.Signal, isShutdown: true},
	} {
		t.Run(name, func(t *testing.T) {
			in := &instance.Instance{Root: t.TempDir()}
			in.ID = "test" + strings.ToLower(rand.Text()[:8]) // no cgroup has this name
			testkit.WriteFile(t, in.Path("state", "applications.json"), "damaged")
			testkit.Must(t, nodeconfig.Save(in, nodeconfig.Config{ContainerRuntimeEndpoint: "unix://" + in.Path("absent.sock")}))
			lastrun.Finish(in.Root, tc.end, nil)
			ctx := t.Context()
			if tc.isShutdown {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, time.Hour)
				defer cancel()
			}

			var output string
			testkit.Must(t, Down(ctx, in, func(step string) { output += step + "\n" }))
			if strings.Contains(output, "cannot record where") != tc.want {
				t.Errorf("got %q, want an attempt to record: %t", output, tc.want)
			}
		})
	}
}
