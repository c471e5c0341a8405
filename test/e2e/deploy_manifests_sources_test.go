package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// sourceReport returns the node's report on one of its pod sources.
func sourceReport(n *node, name string) control.Source {
	n.t.Helper()
	out, err := n.queryJSON("sources", "-o", "json")
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		n.t.Fatal(err)
	}
	var all []control.Source
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		n.t.Fatalf("sources -o json: %v\n%s", err, out)
	}
	i := slices.IndexFunc(all, func(s control.Source) bool { return s.Name == name })
	if i < 0 {
		n.t.Fatalf("no source %q in:\n%s", name, out)
	}
	return all[i]
}

// TestSources queries where a node's pods come from, what an edit would change, and whether
// manifests are valid.
func TestSources(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	dir := filepath.Join(n.root, "manifests")
	n.write("a.yaml", demoPod("a", "serve", ""))
	n.write("word.yaml", "apiVersion: v1\nkind: Secret\nmetadata: {name: word}\nstringData: {word: s3cr3t-word}\n")
	before := containers(n.running("a-edge-1"))

	step(t, "all is good", func(t *testing.T) {
		n.t = t
		n.eventually("both sources are healthy", func() error {
			out, err := n.try("sources")
			return errors.Join(err, containsAll(out, "Nothing is wrong.", "Pod default/a", "a.yaml:1", "Secret default/word", dir, "https://127.0.0.1:"))
		})
		n.exits(0, "diff")
		if err := containsAll(n.exits(0, "check", "--node-name", n.name, dir), "2 documents in 2 files are valid"); err != nil {
			t.Error(err)
		}
		if s := sourceReport(n, "api"); s.State != control.SourceOK || s.LastGood.IsZero() {
			t.Errorf("api: %+v", s)
		}
	})

	step(t, "what an edit would do is what it does", func(t *testing.T) {
		n.t = t
		edit := filepath.Join(t.TempDir(), "a.yaml")
		text := strings.Replace(demoPod("a", "serve", ""), "args: [serve]", "args: [serve, --addr, ':8081']", 1)
		if err := os.WriteFile(edit, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := containsAll(n.exits(1, "diff", edit), "UPDATE", "Pod default/a", "the pod is recreated", "spec.containers[0].args[1]", `":8081"`); err != nil {
			t.Error(err)
		}
		if got := containers(n.running("a-edge-1")); got != before {
			t.Errorf("diff changed the pod: %s", got)
		}
		n.write("a.yaml", text)
		n.eventually("the pod is replaced", func() error {
			if now := containers(n.running("a-edge-1")); now == before {
				return errors.New("the same containers")
			}
			return nil
		})
		before = containers(n.running("a-edge-1"))
		n.exits(0, "diff")
	})

	step(t, "one name from two sources", func(t *testing.T) {
		n.t = t
		n.kubectlIn(demoPod("b-edge-1", "serve", ""), "apply", "-f", "-")
		n.running("b-edge-1")
		same := filepath.Join(t.TempDir(), "b.yaml")
		if err := os.WriteFile(same, []byte(demoPod("b", "serve", "")), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := containsAll(n.exits(1, "diff", same), "ADD", "Pod default/b", "gets no mirror pod"); err != nil {
			t.Error(err)
		}
		n.write("b.yaml", demoPod("b", "serve", ""))
		n.eventually("the source reports the conflict", func() error {
			if s := sourceReport(n, "api"); len(s.Problems) != 1 || containsAll(s.Problems[0].Message, "b-edge-1", "b.yaml:1") != nil {
				return fmt.Errorf("got %+v", s)
			}
			return nil
		})
		n.remove("b.yaml")
		n.kubectl("delete", "pod", "b-edge-1")
		n.eventually("the previous state is restored", func() error {
			if s := sourceReport(n, "file"); len(s.Objects) != 2 {
				return fmt.Errorf("got %+v", s)
			}
			out, err := n.try("sources")
			return errors.Join(err, containsAll(out, "Nothing is wrong."))
		})
	})

	step(t, "a broken file, a duplicate, and one that is ignored", func(t *testing.T) {
		n.t = t
		n.write("a.yaml", strings.Replace(demoPod("a", "serve", ""), "args:", "argz:", 1))
		n.write("copy.yaml", "apiVersion: v1\nkind: Secret\nmetadata: {name: word}\nstringData: {word: copied}\n")
		n.write("kind.yaml", "apiVersion: v1\nkind: Pod\nmetadata: {name: k}\nspec:\n  resourceClaims: [{name: gpu, resourceClaimName: gpu}]\n  containers:\n  - {name: c, image: holdfast.local/demo:latest}\n")
		n.write("a.yaml.bak", "")
		n.eventually("sources shows them", func() error {
			out, _ := n.try("sources") // exits with 0 until the node has read the files
			return containsAll(out, "kept: its document is invalid", "a.yaml:", "argz: unknown field", `did you mean "args"?`, "ManifestInvalid, since",
				"copy.yaml:", "word.yaml:1 already defines it", "a.yaml.bak: not a manifest", "spec.resourceClaims: not available to static pods")
		})
		n.exits(4, "sources")
		// The check and the node agree.
		out := n.exits(1, "check", "--node-name", n.name, "-o", "json", dir)
		var checked control.Check
		if err := json.Unmarshal([]byte(out), &checked); err != nil {
			t.Fatal(err)
		}
		lines := func(problems []health.Problem) []string {
			var all []string
			for _, f := range problems {
				all = append(all, fmt.Sprintf("%s:%d: %s: %s: %s; %s", strings.TrimPrefix(f.File, dir+"/"), f.Line, f.Object, f.Field, f.Message, f.Hint))
			}
			slices.Sort(all)
			return all
		}
		shown := sourceReport(n, "file").Problems
		for i := range checked.Problems { // on a copy, because only history decides which duplicate wins
			checked.Problems[i].Message = strings.ReplaceAll(checked.Problems[i].Message, dir+"/", "")
		}
		if !slices.ContainsFunc(checked.Problems, func(f health.Problem) bool { return f.Reason == "Duplicate" }) {
			t.Errorf("check found no duplicate: %s", out)
		}
		notCopy := func(f health.Problem) bool { return f.Reason == "Duplicate" }
		if diff := cmp.Diff(lines(slices.DeleteFunc(checked.Problems, notCopy)), lines(slices.DeleteFunc(shown, notCopy))); diff != "" {
			t.Errorf("check (-), node (+):\n%s", diff)
		}
		out = n.exits(1, "diff")
		if err := containsAll(out, "KEEP", "Pod default/a", "Rejected:", "copy.yaml:", "argz", "1 object unchanged"); err != nil {
			t.Error(err)
		}
		if strings.Contains(out, "s3cr3t-word") {
			t.Errorf("a secret is shown:\n%s", out)
		}
		if got := containers(n.running("a-edge-1")); got != before {
			t.Errorf("containers changed:\n%swant\n%s", got, before)
		}
	})

	step(t, "the directory is away", func(t *testing.T) {
		n.t = t
		if err := os.Rename(dir, dir+".away"); err != nil {
			t.Fatal(err)
		}
		n.eventually("the source is failing", func() error {
			s := sourceReport(n, "file")
			if s.State != control.SourceFailing || len(s.Objects) != 2 || s.LastGood.IsZero() || s.Since.IsZero() {
				return fmt.Errorf("got %+v", s)
			}
			return nil
		})
		if err := containsAll(n.exits(4, "sources"), "Source file is failing: the manifest directory", "its last valid content remains applied"); err != nil {
			t.Error(err)
		}
		kill(t, n.report().PID)
		n.exits(3, "sources")
		n.up()
		if s := sourceReport(n, "file"); s.State != control.SourceRestored || len(s.Objects) != 2 {
			t.Errorf("after a restart: %+v", s)
		}
		if err := os.Rename(dir+".away", dir); err != nil {
			t.Fatal(err)
		}
		n.remove("copy.yaml")
		n.remove("kind.yaml")
		n.eventually("the source is healthy", func() error {
			if s := sourceReport(n, "file"); s.State != control.SourceOK || len(s.Problems) != 1 {
				return fmt.Errorf("got %+v", s)
			}
			return nil
		})
	})

	step(t, "of a node that does not run", func(t *testing.T) {
		n.t = t
		kill(t, n.report().PID)
		if err := containsAll(n.exits(3, "sources"), "restored", "the node is not running", "Pod default/a", "Secret default/word"); err != nil {
			t.Error(err)
		}
		if err := containsAll(n.exits(1, "diff"), "KEEP", "argz", "node edge-1 is not running"); err != nil {
			t.Error(err)
		}
		n.exits(2, "diff", filepath.Join(dir, "none.yaml"))
	})
}
