package nodeview

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// printGroups writes a line for each application. The wide format adds its objects.
func printGroups(w io.Writer, groups []control.Group, format cli.Format) {
	for _, g := range groups {
		files := brief.List(g.Files, ", ")
		if format == cli.Wide {
			files = strings.Join(g.Files, ", ")
		}
		line := fmt.Sprintf("Application %s: %s in %s", g.Name, count(len(g.Objects), "object"), files)
		if len(g.HeldBy) > 0 {
			line += "; not applied because of an error in " + strings.Join(g.HeldBy, ", ")
		}
		fmt.Fprintln(w, cli.Visible(line))
		if format == cli.Wide {
			for _, object := range g.Objects {
				fmt.Fprintln(w, "  "+cli.Visible(object))
			}
		}
	}
}

// byApplication returns changes sorted by application. Those without an application come first.
func byApplication(changes []manifestdiff.Change) []manifestdiff.Change {
	return slices.SortedStableFunc(slices.Values(changes), func(a, b manifestdiff.Change) int {
		return cmp.Compare(a.Application, b.Application)
	})
}
