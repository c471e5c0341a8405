package goflags

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestNormalize(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.String("path", "", "")
	AddLogging(flags)
	for args, want := range map[string]string{
		"-path=/a -v 4":        "--path=/a --v 4",
		"--path -path -v=2":    "--path -path --v=2",
		"-logtostderr -path a": "--logtostderr --path a",
		"-h -help - -- -path":  "-h --help - -- -path",
		"status -ojson":        "status -ojson",
	} {
		if got := strings.Join(Normalize(strings.Fields(args), flags), " "); got != want {
			t.Errorf("Normalize(%q) = %q, want %q", args, got, want)
		}
	}
}

func TestLogger(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	l := AddLogging(flags)
	if err := flags.Parse([]string{"--stderrthreshold=INFO"}); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	log := l.Logger(&out)
	log.Info("shown")
	log.Debug("hidden")
	if got := out.String(); strings.Count(got, "\n") != 2 || !strings.Contains(got, "stderrthreshold") || !strings.Contains(got, "shown") {
		t.Errorf("got %q, want one warning and the information", got)
	}
}
