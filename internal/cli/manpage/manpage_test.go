package manpage

import (
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
)

func TestPages(t *testing.T) {
	run := func(*cobra.Command, []string) {}
	root := &cobra.Command{Use: "tool", Short: "A tool"}
	root.PersistentFlags().String("root-dir", "/var/lib/tool", "the `directory` of the state")
	up := &cobra.Command{
		Use: "up", Short: "Start it", Run: run,
		Long:    ".hidden files in <root-dir>\n.are 'skipped'.\n\n  a  one\n  b  two",
		Example: `  tool up -d \`,
	}
	up.Flags().BoolP("detach", "d", false, "in the background")
	root.AddCommand(up, &cobra.Command{Use: "internal", Hidden: true, Run: run})

	pages := Pages(root, "v1")
	if got, want := slices.Sorted(maps.Keys(pages)), []string{"tool-up.1", "tool.1"}; !slices.Equal(got, want) {
		t.Errorf("got pages %q, want %q", got, want)
	}
	const want = `.TH "TOOL-UP" 1 "" "Holdfast v1"
.SH NAME
tool-up \- Start it
.SH SYNOPSIS
tool up [flags]
.SH DESCRIPTION
.PP
\&.hidden files in <root\-dir>
\&.are \(aqskipped\(aq.
.PP
.nf
  a  one
  b  two
.fi
.SH OPTIONS
.TP
\fB\-d, \-\-detach\fR \fI\fR
in the background
.TP
\fB\-\-root\-dir\fR \fIdirectory\fR
the directory of the state (default /var/lib/tool)
.SH EXAMPLES
.nf
  tool up \-d \e
.fi
.SH SEE ALSO
.BR tool (1)
`
	if diff := cmp.Diff(want, pages["tool-up.1"]); diff != "" {
		t.Errorf("tool-up.1 (-want +got):\n%s", diff)
	}
}
