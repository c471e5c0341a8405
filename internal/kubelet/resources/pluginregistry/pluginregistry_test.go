package pluginregistry_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/pluginregistry"
	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// handler accepts every plugin, unless configured to reject it, and records its calls.
type handler struct {
	mu        sync.Mutex
	log       []string
	rejection error // returned for the next plugin
}

func (h *handler) Register(_ context.Context, p pluginregistry.Plugin) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.rejection; err != nil {
		h.rejection = nil
		return err
	}
	h.note("register " + p.Name + " " + filepath.Base(p.Endpoint) + " " + strings.Join(p.Versions, ","))
	return nil
}

func (h *handler) Deregister(p pluginregistry.Plugin) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.note("deregister " + p.Name)
}

func (h *handler) note(what string) {
	h.log = append(h.log, what)
}

// want waits until the handler has received these calls, in order, since the last call of want.
func (h *handler) want(t *testing.T, want ...string) {
	t.Helper()
	testkit.Eventually(t, "handler calls", func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if !slices.Equal(h.log, want) {
			return fmt.Errorf("the handler did %q, want %q", h.log, want)
		}
		h.log = nil
		return nil
	})
}

type world struct {
	handler  *handler
	registry *pluginregistry.Registry
	dir      string // holds the sockets
	stop     func()
}

func start(t *testing.T, change func(*pluginregistry.Config)) *world {
	t.Helper()
	w := &world{handler: &handler{}, dir: filepath.Join(t.TempDir(), "reg")}
	cfg := pluginregistry.Config{
		Dir: w.dir, Handlers: map[string]pluginregistry.Handler{"CSIPlugin": w.handler}, Log: slog.New(slog.DiscardHandler),
		FirstRetry: time.Millisecond, MaxRetry: 10 * time.Millisecond, CallTimeout: time.Minute,
	}
	if change != nil {
		change(&cfg)
	}
	w.registry = pluginregistry.New(cfg)
	w.stop = testkit.Run(t, w.registry.Run)
	return w
}

// notified waits for the registration status that the driver receives.
func notified(t *testing.T, d *csidriver.Driver) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	text, err := d.Registered(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func newDriver(t *testing.T, name string) *csidriver.Driver {
	t.Helper()
	return csidriver.New(csidriver.Config{Name: name, Dir: t.TempDir()})
}

func TestLifecycle(t *testing.T) {
	w := start(t, nil)
	d := newDriver(t, "a")
	stop := d.Announce(t, w.dir)
	if text := notified(t, d); text != "" {
		t.Fatal(text)
	}
	w.handler.want(t, "register a csi.sock 1.0.0")

	// Another socket replaces it.
	again := csidriver.New(csidriver.Config{Name: "a", Dir: t.TempDir(), Versions: []string{"1.1.0", "1.0.0"}})
	stop()
	stopAgain := again.Announce(t, w.dir)
	w.handler.want(t, "deregister a", "register a csi.sock 1.1.0,1.0.0")
	if text := notified(t, again); text != "" {
		t.Fatal(text)
	}

	// After a restart, existing sockets register again and none is deregistered.
	w.stop()
	w.handler.want(t)
	next := pluginregistry.New(pluginregistry.Config{Dir: w.dir, Handlers: map[string]pluginregistry.Handler{"CSIPlugin": w.handler}, Log: slog.New(slog.DiscardHandler)})
	testkit.Run(t, next.Run)
	w.handler.want(t, "register a csi.sock 1.1.0,1.0.0")
	stopAgain() // removes the socket
	w.handler.want(t, "deregister a")
}

func TestSubdirectories(t *testing.T) {
	w := start(t, nil)
	below := filepath.Join(w.dir, "below", "deep")
	d := newDriver(t, "deep")
	d.Announce(t, below)
	w.handler.want(t, "register deep csi.sock 1.0.0")

	// These are ignored.
	if err := os.WriteFile(filepath.Join(w.dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	hidden := newDriver(t, ".hidden")
	hidden.Announce(t, w.dir)
	sockets, err := filepath.Glob(filepath.Join(w.dir, ".hidden*"))
	if err != nil || len(sockets) != 1 {
		t.Fatalf("got %v, %v; want the hidden socket", sockets, err)
	}
	testkit.Must(t, os.Symlink(sockets[0], filepath.Join(w.dir, "link")))
	inHiddenDir := newDriver(t, "private")
	inHiddenDir.Announce(t, filepath.Join(w.dir, ".dir"))
	last := newDriver(t, "last")
	last.Announce(t, w.dir)
	w.handler.want(t, "register last csi.sock 1.0.0")
	if calls := append(hidden.Calls(), inHiddenDir.Calls()...); len(calls) > 0 {
		t.Errorf("a hidden socket was queried: %v", calls)
	}
	// A socket may be seen before its driver listens, which is a problem until it does.
	testkit.Until(t, "the registry has no problem", func() bool { return len(w.registry.Problems()) == 0 })
}

func TestRejected(t *testing.T) {
	w := start(t, nil)
	device := csidriver.New(csidriver.Config{Name: "gpu", Dir: t.TempDir(), Type: "DevicePlugin"})
	stop := device.Announce(t, w.dir)
	const want = `plugins of type "DevicePlugin" are not supported by this version, only CSIPlugin`
	if text := notified(t, device); text != want {
		t.Errorf("the plugin received %q, want %q", text, want)
	}
	testkit.Eventually(t, "registry state", func() error {
		if problems := w.registry.Problems(); len(problems) != 1 || problems[0].Message != want || !strings.HasSuffix(problems[0].Object.String(), "/gpu-reg.sock") {
			return fmt.Errorf("faults: %v", problems)
		}
		return nil
	})
	stop()

	// A plugin that its handler rejects is retried.
	w.handler.mu.Lock()
	w.handler.rejection = errors.New("not now")
	w.handler.mu.Unlock()
	d := newDriver(t, "a")
	d.Announce(t, w.dir)
	if text := notified(t, d); text != "not now" {
		t.Errorf("the plugin received %q", text)
	}
	w.handler.want(t, "register a csi.sock 1.0.0")
	if text := notified(t, d); text != "" {
		t.Errorf("the plugin received %q", text)
	}
	testkit.Eventually(t, "registry state", func() error {
		if problems := w.registry.Problems(); len(problems) > 0 {
			return fmt.Errorf("faults: %v", problems)
		}
		return nil
	})
}

// A plugin that cannot be notified is deregistered and retried.
func TestNotifyFails(t *testing.T) {
	w := start(t, nil)
	d := newDriver(t, "a")
	d.Fail("NotifyRegistrationStatus", 1, errors.New("busy"))
	d.Announce(t, w.dir)
	w.handler.want(t, "register a csi.sock 1.0.0", "deregister a", "register a csi.sock 1.0.0")
}

func TestDeadAndHanging(t *testing.T) {
	w := start(t, func(c *pluginregistry.Config) { c.CallTimeout = 50 * time.Millisecond })
	if err := os.MkdirAll(w.dir, 0o750); err != nil {
		t.Fatal(err)
	}
	// A socket without a listener, as left by a killed plugin.
	dead, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(w.dir, "dead.sock"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	dead.SetUnlinkOnClose(false)
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	// A socket that accepts connections but never responds.
	mute, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(w.dir, "mute.sock"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := mute.Close(); err != nil {
			t.Error(err)
		}
	}()
	hanging := newDriver(t, "hanging")
	goOn := hanging.Hang("GetInfo")
	hanging.Announce(t, w.dir)

	d := newDriver(t, "a")
	d.Announce(t, w.dir)
	w.handler.want(t, "register a csi.sock 1.0.0")
	testkit.Eventually(t, "registry state", func() error {
		if problems := w.registry.Problems(); len(problems) != 3 {
			return fmt.Errorf("faults: %v", problems)
		}
		return nil
	})
	goOn()
	w.handler.want(t, "register hanging csi.sock 1.0.0")
}

// Run returns even though a plugin hangs.
func TestStopWhileHanging(t *testing.T) {
	w := start(t, nil)
	d := newDriver(t, "a")
	d.Hang("GetInfo")
	d.Announce(t, w.dir)
	testkit.Eventually(t, "registry state", func() error {
		if len(d.Calls("GetInfo")) == 0 {
			return errors.New("the plugin is not queried")
		}
		return nil
	})
	w.stop()
	if problems := w.registry.Problems(); len(problems) > 1 {
		t.Error(problems)
	}
}

func TestPollsWithoutInotify(t *testing.T) {
	w := start(t, func(c *pluginregistry.Config) {
		pluginregistry.WithoutInotify(c)
		c.Period = 10 * time.Millisecond
	})
	stop := newDriver(t, "a").Announce(t, w.dir)
	w.handler.want(t, "register a csi.sock 1.0.0")
	stop()
	w.handler.want(t, "deregister a")
}
