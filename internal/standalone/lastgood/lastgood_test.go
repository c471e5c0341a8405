package lastgood

import (
	"errors"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

func TestFallbackCause(t *testing.T) {
	failed := attempt{Digest: "a", Error: "port in use"}
	for name, test := range map[string]struct {
		facts facts
		want  string // empty for the present settings
	}{
		"unchanged":                       {facts{digest: "a"}, ""},
		"invalid":                         {facts{errInvalid: errors.New("typo")}, "typo"},
		"new settings get an attempt":     {facts{changed: true, digest: "a"}, ""},
		"new settings have failed":        {facts{changed: true, digest: "a", attempt: failed}, "port in use"},
		"other settings have failed":      {facts{changed: true, digest: "b", attempt: failed}, ""},
		"the last good settings failed":   {facts{digest: "a", attempt: failed}, ""},
		"changed for an undone upgrade":   {facts{changed: true, pinned: true, digest: "a"}, "undone"},
		"unchanged for an undone upgrade": {facts{pinned: true, digest: "a"}, ""},
	} {
		t.Run(name, func(t *testing.T) { wantError(t, test.facts.fallbackCause(), test.want) })
	}
}

func TestFailureOf(t *testing.T) {
	for name, test := range map[string]struct {
		ran  time.Duration
		exit error
		want string
	}{
		"an error":               {time.Second, errors.New("port in use"), "port in use"},
		"another agent runs":     {time.Second, instance.ErrRunning, ""},
		"the operator stops it":  {time.Minute, nil, ""},
		"systemd ends the start": {10 * time.Minute, nil, "the node was not ready after 10m0s"},
	} {
		if got := failureOf(test.ran, test.exit); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// wantError checks that err contains want, or that it is nil if want is empty.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	switch {
	case want == "" && err != nil:
		t.Errorf("got error %v", err)
	case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
		t.Errorf("got error %v, want %q", err, want)
	}
}

// A fixture is a node whose root directory only its configuration file names.
type fixture struct {
	t        *testing.T
	in       *instance.Instance
	registry instance.Registry
	file     string
}

const unit = "edge.service"

// newFixture returns a node that has been ready with these settings.
func newFixture(t *testing.T, settings string) fixture {
	t.Helper()
	f := fixture{t: t, registry: instance.Registry(t.TempDir()), file: filepath.Join(t.TempDir(), "node.yaml")}
	in, err := instance.OpenOrCreate(t.TempDir(), func() (netip.Prefix, error) { return netip.MustParsePrefix("10.77.0.0/24"), nil })
	f.must(err)
	f.in = in
	f.must(os.Mkdir(in.Path("state"), 0o700))
	f.must(f.registry.Add(in))
	f.configure(settings)
	cfg, err := f.flags("--config", f.file).Resolve(unit, io.Discard)
	f.must(err)
	f.save(cfg)
	return f
}

func (f fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f fixture) configure(settings string) {
	f.t.Helper()
	text := "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nnodeName: edge-1\nrootDir: " + f.in.Root + "\n" + settings
	f.must(os.WriteFile(f.file, []byte(text), 0o600))
}

func (f fixture) flags(args ...string) *upflags.Flags {
	f.t.Helper()
	flags := &upflags.Flags{RootDir: "/nonexistent/root"}
	set := pflag.NewFlagSet("up", pflag.ContinueOnError)
	flags.Bind(set)
	f.must(set.Parse(args))
	return flags
}

// save stores the settings as a start does.
func (f fixture) save(cfg nodeconfig.Config) {
	f.t.Helper()
	last, err := nodeconfig.LoadSaved(f.in)
	f.must(err)
	f.must(Retain(f.in, last, cfg))
	f.must(nodeconfig.Save(f.in, cfg))
}

func TestChoose(t *testing.T) {
	for name, test := range map[string]struct {
		settings  string
		otherFile bool // the flags name a file that does not exist
		unit      systemdunit.Unit
		flagError error

		wantCause, wantErr string
	}{
		"valid":                          {settings: "apiPort: 1", unit: unit},
		"an unknown field":               {settings: "apiProt: 2", unit: unit, wantCause: "apiProt"},
		"an invalid value":               {settings: "apiPort: -2", unit: unit, wantCause: "not a valid port"},
		"a missing file":                 {otherFile: true, unit: unit, wantCause: "no such file"},
		"a named file is missing":        {settings: "security: {audit: {policyFile: /nonexistent}}", unit: unit, wantCause: "policyFile"},
		"a file for pulls is missing":    {settings: "apiPort: 1\nimages: {dockerConfigFile: /nonexistent}", unit: unit},
		"an unknown flag":                {settings: "apiPort: 2", unit: unit, flagError: errors.New("--confg"), wantCause: "--confg"},
		"the same file without a unit":   {settings: "apiProt: 2", wantCause: "apiProt"},
		"another unit with another file": {otherFile: true, unit: "other.service", wantErr: "no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			good := "apiPort: 1"
			if test.wantCause == "" && !test.otherFile {
				good = test.settings // new settings would be recorded in the host's /run
			}
			f := newFixture(t, good)
			f.configure(test.settings)
			file := f.file
			if test.otherFile {
				file += ".missing"
			}
			cfg, err := Start{Flags: f.flags("--config", file), FlagError: test.flagError, Unit: test.unit, Registry: f.registry}.Choose()
			wantError(t, err, test.wantErr)
			if err != nil {
				return
			}
			wantError(t, causeOf(cfg), test.wantCause)
			if cfg.RootDir != f.in.Root || *cfg.APIPort != 1 {
				t.Errorf("got port %d in %s, want 1 in %s", *cfg.APIPort, cfg.RootDir, f.in.Root)
			}
		})
	}
}

func causeOf(cfg nodeconfig.Config) error {
	if cfg.Fallback == nil {
		return nil
	}
	return cfg.Fallback.Cause
}

func TestOnlyReadySettingsAreGood(t *testing.T) {
	f := newFixture(t, "apiPort: 1")
	startWithPort := func(port int) {
		t.Helper()
		cfg, err := nodeconfig.LoadSaved(f.in)
		f.must(err)
		cfg.APIPort = &port
		f.save(cfg)
	}
	wantGood := func(port int) {
		t.Helper()
		good, err := load(f.in)
		f.must(err)
		if *good.APIPort != port {
			t.Errorf("the last good port is %d, want %d", *good.APIPort, port)
		}
	}

	startWithPort(1)
	if _, err := os.Stat(f.in.LastGoodSettings()); err == nil {
		t.Error("a start with unchanged settings has written a file")
	}
	startWithPort(2)
	startWithPort(3)
	wantGood(1)
	f.must(Confirm(f.in))
	wantGood(3)
}

func TestChecker(t *testing.T) {
	for name, test := range map[string]struct {
		settings string
		want     health.Code // empty for none
		mentions string
	}{
		"a valid edit":                {"apiPort: 2", health.SettingsPending, "apiPort"},
		"only a comment":              {settings: "# note"},
		"a typo":                      {"apiProt: 2", health.SettingsInvalid, "apiProt"},
		"a named file is missing":     {"security: {audit: {policyFile: /nonexistent}}", health.SettingsInvalid, "policyFile"},
		"a file for pulls is missing": {"images: {dockerConfigFile: /nonexistent}", health.PullFileInvalid, "dockerConfigFile"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, "")
			cfg, err := nodeconfig.LoadSaved(f.in)
			f.must(err)
			c := NewChecker(cfg)
			f.configure(test.settings)
			c.refresh(t.Context())
			if test.want == "" {
				if len(c.problems) > 0 {
					t.Errorf("got %v", c.problems)
				}
				return
			}
			if len(c.problems) == 0 || c.problems[0].Code != test.want || !strings.Contains(c.problems[0].Message, test.mentions) {
				t.Errorf("got %v, want %s about %s", c.problems, test.want, test.mentions)
			}
		})
	}
}
