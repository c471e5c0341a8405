package holdfastcmd

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func TestCommandLineErrors(t *testing.T) {
	for name, test := range map[string]struct {
		args []string
		want string
	}{
		"a command that is near":     {[]string{"stauts"}, `"stauts" is not a command of holdfast: did you mean "status" or "start"? (see "holdfast --help")`},
		"no command at all":          {[]string{"frobnicate"}, `"frobnicate" is not a command of holdfast (see "holdfast --help")`},
		"a command of Docker":        {[]string{"pull"}, `"holdfast update"`},
		"a listing":                  {[]string{"ps"}, `"holdfast status"`},
		"a removal":                  {[]string{"rm", "web"}, "delete its files"},
		"one with its flags":         {[]string{"exec", "-it", "web", "sh"}, `"holdfast kubectl exec`},
		"an unknown flag":            {[]string{"status", "web", "-z"}, "unknown shorthand flag"},
		"a wrong duration":           {[]string{"logs", "web", "--since", "1y"}, "1h30m or 2d"},
		"a wrong format":             {[]string{"status", "-o", "xml"}, "json, yaml or wide"},
		"no image":                   {[]string{"image", "export"}, "name one image, pause or demo"},
		"no directory for an image":  {[]string{"image", "export", "pause", "/nonexistent/pause.tar"}, "write /nonexistent/pause.tar: no such file"},
		"no instance":                {[]string{"--root-dir", "/nonexistent", "status"}, instance.ErrNone.Error()},
		"a variable that is not set": {[]string{"uninstall", "--yes", "--root-dir", ""}, "--root-dir is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := newCommand()
			cmd.SetArgs(test.args)
			err := cmd.ExecuteContext(t.Context())
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

func TestVersionFlag(t *testing.T) {
	want, _, _ := invoke(t, "", "version")
	if got, _, err := invoke(t, "", "--version"); err != nil || got != want || got == "" {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
