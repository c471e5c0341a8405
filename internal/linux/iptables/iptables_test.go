package iptables

import (
	"os/exec"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestParse(t *testing.T) {
	got := Parse("-P INPUT ACCEPT\n-N X\n-A X ! -d 10.0.0.1/32 -m comment --comment \"a \\\"b\\\"\" -j\n")
	want := Table{Chains: []string{"X"}, Policies: map[string]string{"INPUT": "ACCEPT"}, Rules: []Rule{{"X", []string{"!", "-d", "10.0.0.1/32", "-m", "comment", "--comment", `a "b"`, "-j"}}}}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Fatalf("table (-got +want):\n%s", diff)
	}
	for option, want := range map[string]string{"--comment": `a "b"`, "-d": "", "-j": "", "-s": ""} {
		if got := got.Rules[0].Value(option); got != want {
			t.Errorf("Value(%s) = %q, want %q", option, got, want)
		}
	}
}

func FuzzSplitArgs(f *testing.F) {
	f.Add(`-A X -m comment --comment "a \"b\" c" -j Y`)
	f.Fuzz(func(t *testing.T, line string) {
		args := splitArgs(line)
		if strings.ContainsAny(line, "\"\\\n") || !utf8.ValidString(line) {
			return
		}
		if got, want := strings.Join(args, " "), strings.Join(strings.FieldsFunc(line, func(r rune) bool { return r == ' ' }), " "); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	})
}

func TestGenerationChangesWithTheRules(t *testing.T) {
	for _, backend := range []string{"iptables-nft", "iptables-legacy"} {
		t.Run(backend, func(t *testing.T) {
			testenv.Need(t, "root", backend)
			testenv.EnterNewNetNS(t)
			changes := func(args ...string) bool {
				t.Helper()
				before := CurrentGeneration()
				if out, err := exec.Command(backend, append([]string{"-w", "-t", "nat"}, args...)...).CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				return CurrentGeneration() != before
			}
			if !changes("-A", "OUTPUT", "-j", "ACCEPT") {
				t.Error("a new rule left the generation unchanged")
			}
			if changes("-S") {
				t.Error("a listing changed the generation")
			}
			if !changes("-F") {
				t.Error("a flush left the generation unchanged")
			}
		})
	}
}
