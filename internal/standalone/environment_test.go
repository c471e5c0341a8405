package standalone

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// testEnvironment returns the environment of a node named "n" in an empty root directory.
func testEnvironment(t *testing.T) *environment {
	t.Helper()
	in := &instance.Instance{Root: t.TempDir(), ID: "abcdef"}
	testkit.Must(t, os.Mkdir(in.Path("state"), 0o700))
	return &environment{
		cfg:    nodeconfig.Config{RootDir: in.Root, NodeName: "n", Progress: func(string) {}},
		in:     in,
		status: control.NewStatusRegistry(componentRuntime, componentAPI),
		log:    slog.New(slog.DiscardHandler),
	}
}

// expectCodes fails unless the problems have exactly these codes, in this order.
func expectCodes(t *testing.T, problems []health.Problem, want ...health.Code) {
	t.Helper()
	var got []health.Code
	for _, p := range problems {
		got = append(got, p.Code)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got the problems %v, want %v", problems, want)
	}
}

func TestSaveSettings(t *testing.T) {
	for name, test := range map[string]struct {
		fallback *nodeconfig.Fallback
		want     string
	}{
		"an ordinary start saves its settings":    {want: "/present"},
		"a fallback saves the last good settings": {fallback: &nodeconfig.Fallback{Good: nodeconfig.Config{ManifestDir: "/good"}}, want: "/good"},
	} {
		t.Run(name, func(t *testing.T) {
			e := testEnvironment(t)
			e.cfg.ManifestDir = "/present"
			e.cfg.APIPort = new(0)
			e.cfg.Fallback = test.fallback
			testkit.Must(t, e.saveSettings(6443, 10250))

			saved, err := nodeconfig.LoadSaved(e.in)
			testkit.Must(t, err)
			if saved.ManifestDir != test.want {
				t.Errorf("saved the manifest directory %q, want %q", saved.ManifestDir, test.want)
			}
			if *saved.APIPort != 6443 || *saved.KubeletPort != 10250 {
				t.Errorf("saved the ports %d and %d, want the bound ports", *saved.APIPort, *saved.KubeletPort)
			}
		})
	}
}

func TestOmittedFlagWarnings(t *testing.T) {
	const flag = "--manifest-dir=/old"
	for name, test := range map[string]struct {
		lastFlags, flags []string
		unchanged        bool
		fallback         *nodeconfig.Fallback
		want             string // the flag in the warning, or "" for no warning
	}{
		"a flag is omitted":         {lastFlags: []string{flag}, flags: []string{}, want: flag},
		"a URL's value is withheld": {lastFlags: []string{"--manifest-url=https://user:secret@example.com"}, flags: []string{}, want: "--manifest-url"},
		"a flag has another value":  {lastFlags: []string{flag}, flags: []string{"--manifest-dir=/new"}},
		"a flag moved to the file":  {lastFlags: []string{flag}, flags: []string{}, unchanged: true},
		"the node has fallen back":  {lastFlags: []string{flag}, flags: []string{}, fallback: &nodeconfig.Fallback{Cause: errors.New("invalid")}},
	} {
		t.Run(name, func(t *testing.T) {
			e := testEnvironment(t)
			e.last = e.cfg
			e.last.Invocation.Flags = test.lastFlags
			e.cfg.Invocation.Flags = test.flags
			e.cfg.Fallback = test.fallback
			if !test.unchanged {
				e.last.ManifestDir = "/old"
			}
			testkit.Must(t, e.reportChangedSettings())

			warnings := e.status.Problems()
			if test.want == "" {
				expectCodes(t, warnings)
				return
			}
			expectCodes(t, warnings, health.FlagOmitted)
			if !strings.Contains(warnings[0].Message, "had "+test.want+", ") {
				t.Errorf("got %q, want a warning about exactly %s", warnings[0].Message, test.want)
			}
		})
	}
}

func TestCheckRestartOfAnotherRuntime(t *testing.T) {
	in := testEnvironment(t).in
	next := nodeconfig.Config{ContainerRuntimeEndpoint: "unix:///other.sock"}
	if err := CheckRestart(t.Context(), in, nodeconfig.Config{}, next); err != nil {
		t.Errorf("during the first start: got %v, want no error", err)
	}

	last := nodeconfig.Config{APIPort: new(6443), KubeletPort: new(10250)}
	err := CheckRestart(t.Context(), in, last, next)
	if err == nil || !strings.Contains(err.Error(), "containerRuntimeEndpoint changes") {
		t.Errorf("got %v, want an error about the runtime", err)
	}
}

func TestBypassProxy(t *testing.T) {
	const proxy = "http://proxy.invalid:3128"
	for name, test := range map[string]struct {
		env  map[string]string
		want string
	}{
		"no proxy":                 {},
		"a proxy":                  {map[string]string{"HTTPS_PROXY": proxy}, "10.1.0.0/24"},
		"exemptions in lower case": {map[string]string{"https_proxy": proxy, "no_proxy": "example.com"}, "example.com,10.1.0.0/24"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, variable := range []string{"HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"} {
				t.Setenv(variable, test.env[variable])
				t.Setenv(strings.ToLower(variable), test.env[strings.ToLower(variable)])
			}
			var noIPv6 netip.Prefix
			testkit.Must(t, bypassProxy(netip.MustParsePrefix("10.1.0.1/24"), noIPv6))

			for _, variable := range []string{"NO_PROXY", "no_proxy"} {
				if got := os.Getenv(variable); got != test.want {
					t.Errorf("%s is %q, want %q", variable, got, test.want)
				}
			}
		})
	}
}

func TestHasReservation(t *testing.T) {
	for text, want := range map[string]bool{
		`{}`:                                  false,
		`{"maxPods":50}`:                      false,
		`{"kubeReserved":{"cpu":"1"}}`:        true,
		`{"systemReserved":{"memory":"1Gi"}}`: true,
		`{"reservedSystemCPUs":"0"}`:          true,
		`{"enforceNodeAllocatable":["pods"]}`: true,
	} {
		var settings nodeconfig.KubeletSettings
		testkit.Must(t, json.Unmarshal([]byte(text), &settings))
		if got := hasReservation(settings); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}
