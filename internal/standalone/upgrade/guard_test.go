package upgrade

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// events are shell functions for what happens on a host. The programs are scripts that hold their
// version, and the version "broken" fails its check.
const events = `
guard() { sh "$top/usr/bin/holdfast-guard" "$@"; }
put() { printf '#!/bin/sh\n# %s\n[ %s != broken ]\n' "$2" "$2" >"$1.new"; chmod +x "$1.new"; mv "$1.new" "$1"; }
install() { guard retain; put "$top/usr/bin/holdfast" "$1"; put "$top/usr/libexec/holdfast/cni/bridge" "$1"; }
ready() { guard starting; guard ready; }
fail() { for _ in $(seq "$1"); do guard starting; SERVICE_RESULT=${2:-exit-code} guard stopped; done; }
reboot() { rm -rf "$top/run"; }
damage_store() { echo 117 >"$top/status"; }
`

// A fakeHost is a directory tree with version "old" of the programs, and a node that the unit has run.
type fakeHost struct {
	t   *testing.T
	top string
	in  *instance.Instance
}

var notificationURLs = []string{"ntfy://example.com/topic", "ntfy://[2001:db8::1]/a,b", `generic+https://example.com/?a=1&b="$2"`}

func newFakeHost(t *testing.T) fakeHost {
	t.Helper()
	top := t.TempDir()
	h := fakeHost{t: t, top: top, in: &instance.Instance{Root: top + "/var/lib/holdfast"}}
	h.write("usr/bin/holdfast-guard", string(guardScript))
	h.write("usr/libexec/holdfast/holdfast-notify", "#!/bin/sh\necho \"$(cat)\" >>$top/requests\n")
	h.write("fakes/systemctl", "#!/bin/sh\ncase $1 in show) cat $top/status ;; is-active) cat $top/state ;; esac 2>/dev/null\n")
	h.write("fakes/systemd-run", "#!/bin/sh\nfor message; do :; done; echo $message >>$top/messages\n")
	h.write("fakes/sync", "#!/bin/sh\n") // the real one would wait for the writes of other tests
	h.write("etc/default/holdfast", `HOLDFAST_ARGS="--config `+top+`/etc/node.yaml"`)
	h.write("etc/node.yaml", "")
	h.sh(`mkdir -p usr/libexec/holdfast/cni var/lib/holdfast/state var/lib/holdfast-instances
		ln -s "$top/var/lib/holdfast" var/lib/holdfast-instances/abcdef
		put usr/bin/holdfast old; put usr/libexec/holdfast/cni/bridge old`)
	cfg := nodeconfig.Config{RootDir: h.in.Root, NodeName: "edge-1", Invocation: nodeconfig.Invocation{Unit: "holdfast.service"}}
	cfg.Notifications.URLs = notificationURLs
	if err := nodeconfig.Save(h.in, cfg); err != nil {
		t.Fatal(err)
	}
	return h
}

// write writes an executable file through a child process. A descriptor of this process could be
// inherited by the child of a parallel test, and the file would then be too busy to execute.
func (h fakeHost) write(name, content string) {
	h.t.Helper()
	h.sh(`mkdir -p "$(dirname "$1")"; printf %s "$2" >"$1"; chmod +x "$1"`, name, content)
}

func (h fakeHost) read(name string) string {
	data, _ := os.ReadFile(filepath.Join(h.top, name)) // a missing file is empty
	return strings.TrimSpace(string(data))
}

func (h fakeHost) sh(script string, args ...string) {
	h.t.Helper()
	cmd := exec.CommandContext(h.t.Context(), "sh", append([]string{"-ec", events + script, "sh"}, args...)...)
	cmd.Dir = h.top
	cmd.Env = []string{"top=" + h.top, "HOLDFAST_GUARD_TOP=" + h.top, "PATH=" + h.top + "/fakes:" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (h fakeHost) state() State { return State(h.top + string(DefaultState)) }

// version returns the version of one of the programs.
func (h fakeHost) version(name string) string {
	_, rest, _ := strings.Cut(h.read(name), "\n# ")
	version, _, _ := strings.Cut(rest, "\n")
	return version
}

func TestGuard(t *testing.T) {
	type outcome struct {
		Installed, Retained string
		Failed              bool   // status reports an undone upgrade
		Pinned              bool   // the current start has the retained settings
		Messages            string // those that were handed to systemd
	}
	undone := outcome{Installed: "old", Retained: "old", Failed: true, Pinned: true, Messages: "undone"}
	unpinned := outcome{Installed: "old", Retained: "old", Failed: true, Messages: "undone"}
	onTrial := outcome{Installed: "new", Retained: "old"}
	for name, test := range map[string]struct {
		script string
		want   outcome
	}{
		"a ready node retains the old programs": {"install new; guard try; ready; guard await 0", onTrial},
		"a ready node after a reboot ends it":   {"install new; ready; reboot; ready; reboot; fail 4", outcome{Installed: "new"}},
		"files that are overwritten in place": {
			"guard retain; put new new; cp -f new usr/bin/holdfast; cp -f new usr/libexec/holdfast/cni/bridge; fail 3; guard starting", undone,
		},
		"two failed starts":   {"install new; fail 2; ready", onTrial},
		"three failed starts": {"install new; fail 3; guard starting", undone},
		"a start that times out": {
			"install new; fail 1 timeout; guard starting",
			outcome{Installed: "old", Retained: "old", Failed: true, Pinned: true, Messages: "down undone"},
		},
		"a failed check":                    {"install broken; if guard try; then exit 1; fi; guard starting", undone},
		"failures at the next boot":         {"install new; ready; reboot; fail 3; guard starting", undone},
		"failures after the node was ready": {"install new; ready; fail 4", onTrial},
		"crashes of a ready agent":          {"for i in 1 2 3 4 5 6 7 8; do ready; SERVICE_RESULT=signal guard stopped; done", outcome{Installed: "old"}},
		"the old agent is slow to stop":     {"guard starting; install new; SERVICE_RESULT=timeout guard stopped; guard starting", onTrial},
		"the operator stops the starts":     {"install new; fail 4 success", onTrial},
		"a store that the new cannot open":  {"install new; damage_store; ready; guard starting", undone},
		"a store that is damaged later":     {"install new; ready; reboot; damage_store; ready; guard starting", onTrial},
		"two upgrades without a start":      {"install next; install new; fail 3; guard starting", undone},
		"two upgrades that work":            {"install next; ready; install new", outcome{Installed: "new", Retained: "next"}},
		"an interrupted undo":               {"install new; echo cause >var/lib/holdfast-upgrade/failed; reboot; guard starting", undone},
		"a reboot retains the pin":          {"install new; fail 4; reboot; guard starting", undone},
		"an edit of the file ends the pin":  {"install new; fail 4; touch -t 200101010000 etc/node.yaml; guard starting", unpinned},
		"an edit of the flags ends the pin": {"install new; fail 4; touch -t 200101010000 etc/default/holdfast; guard starting", unpinned},
		"an edit after a failed check":      {"install broken; guard try || true; touch -t 200101010000 etc/node.yaml; guard starting", unpinned},
		"an uninstalled node is not pinned": {"install new; fail 4; rm -r var/lib/holdfast/state; guard starting", unpinned},
		"an upgrade after a failed one":     {"install next; fail 4; install new; guard starting", outcome{Installed: "new", Retained: "old", Messages: "undone"}},
		"forget":                            {"install new; fail 4; guard forget; guard starting", outcome{Installed: "old", Messages: "undone"}},
		"no node needs no programs":         {"rm -r var/lib/holdfast-instances; install new; fail 4", outcome{Installed: "new"}},
		"a few failures send no message":    {"fail 7; ready; fail 7", outcome{Installed: "old"}},
		"no agent can start":                {"fail 10", outcome{Installed: "old", Messages: "down"}},
		"an agent starts again":             {"fail 8; ready; ready", outcome{Installed: "old", Messages: "down up"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newFakeHost(t)
			h.sh(test.script)
			got := outcome{
				Installed: h.version("usr/bin/holdfast"),
				Retained:  h.version("var/lib/holdfast-upgrade/holdfast"),
				Failed:    len(h.state().Problems(h.in)) > 0,
				Pinned:    strings.Contains(h.read("run/holdfast-guard/environment"), "--rollback"),
				// Until a message is sent, each start hands it over again.
				Messages: strings.Join(slices.Compact(strings.Fields(h.read("messages"))), " "),
			}
			if diff := cmp.Diff(test.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if runtime := h.version("usr/libexec/holdfast/cni/bridge"); runtime != got.Installed {
				t.Errorf("holdfast is %q, and its runtime is %q", got.Installed, runtime)
			}
		})
	}
}

func TestAwait(t *testing.T) {
	for name, test := range map[string]struct{ script, want string }{
		"the start is in progress": {"guard starting", "not ready yet"},
		"the undo is in progress":  {"fail 3; echo cause >var/lib/holdfast-upgrade/failed", "not ready yet"},
		"the old version runs":     {"fail 3; ready; echo active >state", "runs its previous version"},
		"the old version fails":    {"fail 6", "does not start either"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newFakeHost(t)
			h.sh("install new; " + test.script + "; if guard await 0 2>output; then exit 1; fi")
			if got := h.read("output"); !strings.Contains(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestOldProgramsGetTheirSettings(t *testing.T) {
	h := newFakeHost(t)
	const settings = "var/lib/holdfast/state/node.json"
	want := h.read(settings)
	h.sh("install new; sed -i s/edge-1/edge-2/ " + settings + "; fail 3; guard starting")
	if got := h.read(settings); got != want {
		t.Errorf("got settings %s, want %s", got, want)
	}
}

func TestGuardSendsToEveryURL(t *testing.T) {
	t.Run("as saved", func(t *testing.T) { testGuardSends(t, newFakeHost(t)) })
	t.Run("on one line", func(t *testing.T) {
		const settings = "var/lib/holdfast/state/node.json"
		h := newFakeHost(t)
		var compact bytes.Buffer
		if err := json.Compact(&compact, []byte(h.read(settings))); err != nil {
			t.Fatal(err)
		}
		h.write(settings, compact.String())
		testGuardSends(t, h)
	})
}

func testGuardSends(t *testing.T, h fakeHost) {
	h.sh("install new; fail 4; guard send undone; test ! -e var/lib/holdfast-upgrade/unsent")
	var got []string
	for line := range strings.Lines(h.read("requests")) {
		var request struct{ URL, Title, Text string }
		if err := json.Unmarshal([]byte(line), &request); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if !strings.HasPrefix(request.Text, "ERROR Node edge-1: UpgradeFailed") {
			t.Errorf("got text %q", request.Text)
		}
		got = append(got, request.URL)
	}
	slices.Sort(got)
	if diff := cmp.Diff(slices.Sorted(slices.Values(notificationURLs)), got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// The guard computes the directory in which a single file unpacks its runtime.
func TestGuardRetainsUnpackedRuntime(t *testing.T) {
	h := newFakeHost(t)
	dir := h.top + runtimehost.UnpackedDir(h.top+"/usr/bin/holdfast")
	h.sh(`mkdir -p "$1"; guard retain`, dir)
	if got := h.state().read("runtime-dir"); got != dir {
		t.Errorf("the guard retains %q, want %q", got, dir)
	}
}

func TestStateBelongsToOneNode(t *testing.T) {
	h := newFakeHost(t)
	h.sh("install new; fail 4")
	other := &instance.Instance{Root: "/srv/other"}
	if problems := h.state().Problems(other); problems != nil {
		t.Errorf("another node has the problems %v", problems)
	}
	if err := h.state().Remove(other); err != nil || h.state().read("root") == "" {
		t.Errorf("removing another node's state: %v, or this node's is gone", err)
	}
	if err := h.state().Remove(h.in); err != nil || h.state().read("root") != "" {
		t.Errorf("removing the node's state: %v, or it remains", err)
	}
}
