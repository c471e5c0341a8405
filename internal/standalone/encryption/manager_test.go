package encryption

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/apiserver/pkg/storage/value/encrypt/secretbox"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	// victimRoot names the variable that makes the test binary run a lifecycle in that root directory.
	victimRoot = "HOLDFAST_TEST_ENCRYPT_IN"

	savedManifests = `{"documents":[{"file":"db.yaml","written":{"apiVersion":"v1","kind":"Secret","data":"hunter2"}}],"version":1}` + "\n"
	storedSecret   = plainSecret + "hunter2"
)

func TestMain(m *testing.M) {
	if root := os.Getenv(victimRoot); root != "" {
		if err := runVictim(root); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

func runVictim(root string) error {
	if err := deathpoint.Arm(); err != nil {
		return err
	}
	return lifecycle(&testNode{in: &instance.Instance{Root: root}})
}

// A testNode is a root directory with saved manifests, and a Store with one file for each Secret.
// TestEncryption in test/e2e has the real store.
type testNode struct {
	in       *instance.Instance
	manager  *Manager
	problems []health.Code
}

var secretFiles = []string{"etcd/a", "etcd/b"}

func newTestNode(t *testing.T) *testNode {
	n := &testNode{in: &instance.Instance{Root: t.TempDir()}}
	testkit.Must(t, os.Mkdir(n.in.Path("state"), 0o700))
	testkit.Must(t, os.Mkdir(n.in.Path("etcd"), 0o700))
	testkit.Must(t, os.WriteFile(n.in.ManifestState(), []byte(savedManifests), 0o600))
	for _, file := range secretFiles {
		testkit.Must(t, os.WriteFile(n.in.Path(file), []byte(storedSecret), 0o600))
	}
	return n
}

// start starts the node and runs the first step.
func (n *testNode) start(encrypt *bool) (err error) {
	n.manager, err = New(Config{Instance: n.in, Encrypt: encrypt, Log: slog.New(slog.DiscardHandler), Report: func(problems []health.Problem) {
		n.problems = nil
		for _, p := range problems {
			n.problems = append(n.problems, p.Code)
		}
	}})
	if n.manager != nil {
		n.step()
	}
	return err
}

func (n *testNode) step() { n.manager.step(context.Background(), n) }

func (n *testNode) read(file string) (data []byte, stale bool, err error) {
	if data, err = os.ReadFile(n.in.Path(file)); err != nil || n.manager == nil {
		return data, false, err
	}
	return n.manager.Transformer().TransformFromStorage(context.Background(), data, nil)
}

func (n *testNode) RewriteSecrets(ctx context.Context) error {
	for _, file := range secretFiles {
		data, stale, err := n.read(file)
		if err == nil && stale {
			if data, err = n.manager.Transformer().TransformToStorage(ctx, data, nil); err == nil {
				err = atomicfile.Write(n.in.Path(file), data, 0o600)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *testNode) ScrubStore(context.Context) error {
	leftovers, err := filepath.Glob(n.in.Path("etcd", ".tmp-*"))
	for _, file := range leftovers {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// check verifies that all Secrets can be read, and that only the active key is used if there is one.
func (n *testNode) check() error {
	for _, file := range secretFiles {
		if data, stale, err := n.read(file); err != nil || stale || string(data) != storedSecret {
			return errors.Join(fmt.Errorf("%s: got %q, stale: %t", file, data, stale), err)
		}
	}
	if data, err := keyring.ReadState(n.in.ManifestState()); err != nil || string(data) != savedManifests {
		return errors.Join(fmt.Errorf("saved manifests: got %s", data), err)
	}
	settings, err := keyring.ReadSettings(stateDir(n.in))
	if err != nil || !settings.Encrypts() {
		return err
	}
	keys, err := keyring.Load(settings.KeyFile)
	if err != nil {
		return err
	}
	for _, c := range LiveCopies(n.in) {
		if !c.Uses(keys.Active()) || len(c.Keys) == 0 {
			return fmt.Errorf("got %+v, want only key %s", c, keys.Active())
		}
	}
	return nil
}

func (n *testNode) startAndCheck(encrypt *bool) error {
	if err := n.start(encrypt); err != nil {
		return err
	}
	return n.check()
}

// lifecycle turns encryption on, rotates the key, removes the old one, and turns encryption off.
func lifecycle(n *testNode) error {
	file := DefaultKeyFile(n.in)
	if err := n.startAndCheck(new(true)); err != nil {
		return fmt.Errorf("turn on: %w", err)
	}
	if _, err := keyring.Rotate(file); err != nil {
		return fmt.Errorf("rotate: %w", err)
	}
	n.step()
	if err := n.check(); err != nil {
		return fmt.Errorf("rotate: %w", err)
	}
	pruning, err := PlanPruning(n.in, file)
	if err != nil {
		return err
	}
	if len(pruning.Unused) == 0 {
		return errors.New("the old key is still needed")
	}
	if err := pruning.Apply(); err != nil {
		return fmt.Errorf("prune: %w", err)
	}
	if err := n.startAndCheck(nil); err != nil {
		return fmt.Errorf("prune: %w", err)
	}
	return n.startAndCheck(new(false))
}

func TestLifecycle(t *testing.T) {
	n := newTestNode(t)
	testkit.Must(t, n.start(nil))
	if _, err := os.Stat(DefaultKeyFile(n.in)); n.manager != nil || !errors.Is(err, fs.ErrNotExist) {
		t.Fatal("encryption is on by default")
	}
	testkit.Must(t, lifecycle(n))
	testkit.Must(t, os.Remove(DefaultKeyFile(n.in)))
	testkit.Must(t, n.startAndCheck(nil))
	if n.manager != nil {
		t.Error("a decrypted node still needs its key")
	}
}

// After a crash at any system call, a start without configuration reads every Secret and completes
// the operation.
func TestDiesAnywhere(t *testing.T) {
	testenv.Need(t, "root")
	for before := 0; ; before++ {
		n := newTestNode(t)
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), victimRoot+"="+n.in.Root)
		result, err := deathpoint.Run(deathpoint.Config{Cmd: cmd, Dir: n.in.Root, Before: before})
		testkit.Must(t, err)
		if !result.Died {
			if before < 20 {
				t.Errorf("the whole lifecycle had only the steps %q", result.Steps)
			}
			return
		}
		if err := n.startAndCheck(nil); err != nil || len(n.problems) > 0 {
			t.Fatalf("after %q: %v; problems %v", result.Steps, err, n.problems)
		}
	}
}

func TestKeyFileIsMissingOrWrong(t *testing.T) {
	n := newTestNode(t)
	testkit.Must(t, n.start(new(true)))
	file := DefaultKeyFile(n.in)
	original, err := os.ReadFile(file)
	testkit.Must(t, err)
	testkit.Must(t, os.Remove(file))
	unavailable := func(when string) {
		t.Helper()
		if _, _, err := n.read(secretFiles[0]); err == nil || !slices.Equal(n.problems, []health.Code{health.EncryptionKeyUnavailable}) {
			t.Errorf("%s: got error %v and problems %v", when, err, n.problems)
		}
	}

	testkit.Must(t, n.start(new(true)))
	unavailable("without the file")
	if _, err := n.manager.Transformer().TransformToStorage(t.Context(), []byte(storedSecret), nil); err == nil {
		t.Error("a Secret was written without the key")
	}
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		t.Fatal("a new key was created")
	}

	testkit.Must(t, keyring.Create(file))
	n.step()
	unavailable("with another key")

	testkit.Must(t, os.WriteFile(file, original, 0o600))
	n.step()
	if err := n.check(); err != nil || len(n.problems) > 0 {
		t.Errorf("with the key back: %v; problems %v", err, n.problems)
	}
}

func TestFirstKeyFileHasNoDirectory(t *testing.T) {
	for name, remedy := range map[string]func(n *testNode, dir string) error{
		"create the directory": func(_ *testNode, dir string) error { return os.Mkdir(dir, 0o700) },
		"correct the path":     func(n *testNode, _ string) error { return n.start(new(true)) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			dir := n.in.Path("mistyped")
			var problems []health.Problem
			var err error
			n.manager, err = New(Config{
				Instance: n.in, Encrypt: new(true), KeyFile: filepath.Join(dir, "key"), Log: slog.New(slog.DiscardHandler),
				Report: func(current []health.Problem) { problems = current },
			})
			testkit.Must(t, err)
			if len(problems) != 1 || !strings.Contains(string(problems[0].Hint), "directory "+dir) || strings.Contains(string(problems[0].Hint), "restore") {
				t.Errorf("got %+v, want a remedy that names the directory and no copy of the key", problems)
			}
			testkit.Must(t, remedy(n, dir))
			n.step()
			testkit.Must(t, n.manager.keyErr)
			testkit.Must(t, n.check())
		})
	}
}

func TestPlaintextCopiesAreNamed(t *testing.T) {
	n := newTestNode(t)
	replaced := n.in.Path("replaced-1")
	testkit.Must(t, os.CopyFS(filepath.Join(replaced, "state"), os.DirFS(stateDir(n.in))))
	testkit.Must(t, n.start(new(true)))
	copies, err := Copies(n.in)
	testkit.Must(t, err)
	var got []string
	for _, c := range copies {
		if c.Plaintext {
			got = append(got, string(c.Kind)+" "+filepath.Base(c.Path))
		}
	}
	if diff := cmp.Diff(got, []string{"replaced replaced-1", "manifest db.yaml"}); diff != "" {
		t.Errorf("plaintext copies (-got +want):\n%s", diff)
	}
	if !slices.Equal(n.problems, []health.Code{health.PlaintextSecrets}) {
		t.Errorf("got problems %v, want one for the replaced state", n.problems)
	}
	testkit.Must(t, os.RemoveAll(replaced))
	if n.step(); len(n.problems) > 0 {
		t.Errorf("after its removal: got problems %v", n.problems)
	}
}

func TestPlanPruning(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	testkit.Must(t, keyring.Create(file))
	for range 3 {
		_, err := keyring.Rotate(file)
		testkit.Must(t, err)
	}
	keys, err := keyring.Load(file)
	testkit.Must(t, err)
	ids := keys.IDs()
	duringRotation := snapshotCopy(nodesnapshot.Snapshot{Key: ids[1], Index: archive.Index{EncryptionKeys: []string{string(ids[3])}}})
	duringRotation.Path = "snapshot"
	got, err := planPruning(file, keys, []Copy{duringRotation})
	testkit.Must(t, err)
	if !slices.Equal(got.Unused, ids[2:3]) {
		t.Errorf("unused: got %v, want %v", got.Unused, ids[2:3])
	}
	if want := []NeededKey{{ids[1], "snapshot"}, {ids[3], "snapshot"}}; !slices.Equal(got.Needed, want) {
		t.Errorf("needed: got %v, want %v", got.Needed, want)
	}
	if got, err := planPruning(file, keys, []Copy{snapshotCopy(nodesnapshot.Snapshot{Err: fs.ErrPermission})}); err == nil {
		t.Errorf("with an unreadable snapshot: got %v", got)
	}
}

func TestScanFindsMarkersAcrossChunks(t *testing.T) {
	const id = "0123456789abcdef"
	for offset := scanChunk - 2*scanOverlap; offset <= scanChunk; offset++ {
		got, err := scanStream(strings.NewReader(strings.Repeat("x", offset) + keyring.Prefix + id + ":" + plainSecret))
		if diff := cmp.Diff(got, Content{Plaintext: true, Keys: []keyring.ID{id}}); err != nil || diff != "" {
			t.Fatalf("at offset %d: %v (-got +want):\n%s", offset, err, diff)
		}
	}
}

// A kube-apiserver with the same key in its secretbox provider can read the store's Secrets.
func TestSameFormatAsUpstream(t *testing.T) {
	var key [32]byte
	file := filepath.Join(t.TempDir(), "key")
	testkit.Must(t, os.WriteFile(file, []byte(strings.Repeat("A", 43)+"="), 0o600))
	keys, err := keyring.Load(file)
	testkit.Must(t, err)
	upstream := value.NewPrefixTransformers(nil, value.PrefixTransformer{
		Prefix: []byte("k8s:enc:secretbox:v1:" + keys.Active() + ":"), Transformer: secretbox.NewSecretboxTransformer(key),
	})
	if got, _, err := upstream.TransformFromStorage(t.Context(), keys.Seal([]byte("hunter2")), value.DefaultContext("")); err != nil || string(got) != "hunter2" {
		t.Errorf("got %q, %v", got, err)
	}
}
