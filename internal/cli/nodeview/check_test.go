package nodeview_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Valid files need one screen at most, the problems come first with each of their messages, and the wide format has
// every file.
func TestCheckIsBrief(t *testing.T) {
	const screen, reasons = 24, 5
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var c control.Check
		var files []string
		newFile := func() string {
			files = append(files, fmt.Sprintf("f%d.yaml", len(files)))
			return files[len(files)-1]
		}
		findings := func(kind string, n int) (all []health.Problem) {
			for range n {
				all = append(all, health.Problem{File: newFile(), Message: fmt.Sprintf("%s %d.", kind, r.IntN(20))})
			}
			return all
		}
		c.Warnings, c.Problems = findings("warning", r.IntN(60)), findings("problem", r.IntN(2)*r.IntN(100))
		for range r.IntN(300) {
			c.Ignored = append(c.Ignored, control.IgnoredFile{File: newFile(), Reason: fmt.Sprint("reason ", r.IntN(reasons))})
		}
		for i := range r.IntN(31) {
			c.Applications = append(c.Applications, control.Group{Name: fmt.Sprint("app", i), Files: []string{newFile()}})
		}

		var table, wide strings.Builder
		testkit.Must(t, nodeview.PrintCheck(&table, c, cli.Table))
		testkit.Must(t, nodeview.PrintCheck(&wide, c, cli.Wide))
		if lines := strings.Count(table.String(), "\n"); len(c.Problems) == 0 && lines > screen {
			t.Fatalf("seed %d: got %d lines:\n%s", seed, lines, &table)
		}
		for _, p := range c.Problems {
			if !strings.HasPrefix(table.String(), c.Problems[0].File) || !strings.Contains(table.String(), p.Message) {
				t.Fatalf("seed %d: the problems are not first, or %q is missing:\n%s", seed, p.Message, &table)
			}
		}
		for _, file := range files {
			if !strings.Contains(wide.String(), file) {
				t.Fatalf("seed %d: the wide format lacks %s", seed, file)
			}
		}
	}
}
