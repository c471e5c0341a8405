package provisionercmd

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestPromptDoesNotAdviseAWipe(t *testing.T) {
	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetIn(strings.NewReader("yes\n"))
	cmd.SetErr(&out)
	err := prompt(cmd, lifecycle.Status{Path: "/a", Reason: "is not empty (files); wipe it, or set dirtyVolumePolicy"})
	if err != nil || !strings.Contains(out.String(), "is not empty (files).\nDestroy") {
		t.Errorf("got %q, %v", out.String(), err)
	}
}
