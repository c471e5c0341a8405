//go:build full

package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// problems returns the node's errors and warnings. It fails the test if one has a command that no test is
// required to run.
func (n *node) problems() []health.Problem {
	n.t.Helper()
	r := n.report()
	all := slices.Concat(r.Problems, r.Warnings)
	for _, p := range all {
		if slices.Contains(withoutCommand, string(p.Code)) && remedyCommand.MatchString(string(p.Hint)) {
			n.t.Fatalf("%s is listed in withoutCommand, but its remedy is %q", p.Code, p.Hint)
		}
	}
	return all
}

// reported returns the node's errors and warnings of one code.
func (n *node) reported(code health.Code) []health.Problem {
	return slices.DeleteFunc(n.problems(), func(p health.Problem) bool { return p.Code != code })
}

// problemOf returns the current problem with a code, if its object's name begins with name.
func (n *node) problemOf(code health.Code, name string) (health.Problem, error) {
	all := n.problems()
	if i := slices.IndexFunc(all, func(p health.Problem) bool { return p.Code == code && strings.HasPrefix(p.Object.Name, name) }); i >= 0 {
		return all[i], nil
	}
	return health.Problem{}, fmt.Errorf("no %s of %q in %v", code, name, all)
}

// awaitProblem waits until problemOf succeeds.
func (n *node) awaitProblem(code health.Code, name string) (p health.Problem) {
	n.t.Helper()
	n.eventually("the problem", func() (err error) { p, err = n.problemOf(code, name); return err })
	return p
}

// awaitEnd waits until problemOf fails.
func (n *node) awaitEnd(code health.Code, name string) {
	n.t.Helper()
	n.eventually("the remedy ends the problem", func() error {
		if p, err := n.problemOf(code, name); err == nil {
			return fmt.Errorf("still %s", p)
		}
		return nil
	})
}

// waitForStatus waits until the status contains all of texts.
func (n *node) waitForStatus(texts ...string) {
	n.t.Helper()
	n.awaitOutput("status -o wide", texts...)
}

// waitForFileProblem waits until the status has a problem or warning of a file with the texts.
func (n *node) waitForFileProblem(code health.Code, file string, texts ...string) (found health.Problem) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%s has the problem %s", file, code), func() error {
		all := n.problems()
		for _, found = range all {
			if found.Code == code && found.File == file {
				return containsAll(found.String()+"\n"+found.Log.Tail, texts...)
			}
		}
		return fmt.Errorf("got %v", all)
	})
	return found
}

// awaitChartProblem waits until the status has a failed release with the texts, or none without texts.
func (n *node) awaitChartProblem(texts ...string) {
	n.t.Helper()
	n.eventually("the problems of the charts", func() error {
		var all string
		for _, p := range n.report().Problems {
			if p.Object.Kind == "HelmChart" {
				all += p.String() + "\n"
			}
		}
		if len(texts) == 0 && all != "" {
			return errors.New(all)
		}
		return containsAll(all, texts...)
	})
}

func (n *node) hasNoProblem() error {
	if problems := n.report().Problems; len(problems) > 0 {
		return fmt.Errorf("problems: %v", problems)
	}
	return nil
}

// hasErrors checks the codes and objects of all of the node's errors.
func (n *node) hasErrors(want ...string) func() error {
	return func() error {
		var got []string
		problems := n.report().Problems
		for _, p := range problems {
			got = append(got, fmt.Sprint(p.Code, " ", p.Object))
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("want %q, got %q: %v", want, got, problems)
		}
		return nil
	}
}

// hasProblem returns a check that the node's report has a problem with the texts.
func (n *node) hasProblem(texts ...string) func() error {
	return func() error {
		var all strings.Builder
		errs, _ := health.Split(n.problems())
		for _, p := range errs {
			fmt.Fprintln(&all, p.Code, p.Reason, p)
		}
		return containsAll(all.String(), texts...)
	}
}

func (n *node) hasWarning(texts ...string) func() error {
	return func() error {
		var all strings.Builder
		_, warnings := health.Split(n.problems())
		for _, warning := range warnings {
			fmt.Fprintln(&all, warning, warning.Hint)
		}
		return containsAll(all.String(), texts...)
	}
}

// allOf returns a check that every one of checks passes.
func allOf(checks ...func() error) func() error {
	return func() error {
		for _, check := range checks {
			if err := check(); err != nil {
				return err
			}
		}
		return nil
	}
}

// remedyCommand matches a command in a remedy. Inside its single quotes, a double quote does not end it.
var remedyCommand = regexp.MustCompile(`"((?:holdfast|holdfast-guard|chmod|cp|docker|git|journalctl|kill|modprobe|mount|sops) (?:'[^']*'|[^"])+)"`)

// remedyScript returns the commands of a remedy's first alternative that has any. fill has pairs of old
// and new text, for what only the owner knows, such as the name of a file.
func remedyScript(t *testing.T, p health.Problem, fill ...string) string {
	t.Helper()
	var commands []string
	for alternative := range strings.SplitSeq(string(p.Hint), "; or") {
		for _, match := range remedyCommand.FindAllStringSubmatch(alternative, -1) {
			commands = append(commands, match[1])
		}
		if len(commands) > 0 {
			break
		}
	}
	if len(commands) == 0 {
		t.Fatalf("the remedy of %q has no command", p)
	}
	t.Logf("%s: %q", p.Code, commands)
	return strings.NewReplacer(fill...).Replace(strings.Join(commands, "\n"))
}

// followRemedy waits for a problem, pastes its remedyScript into a shell, and returns the output.
func (n *node) followRemedy(code health.Code, name string, fill ...string) string {
	n.t.Helper()
	return n.mustShell(remedyScript(n.t, n.awaitProblem(code, name), fill...))
}

// repair is followRemedy for commands that must end the problem.
func (n *node) repair(code health.Code, name string, fill ...string) {
	n.t.Helper()
	n.followRemedy(code, name, fill...)
	n.awaitEnd(code, name)
}

// repairAfter is repair for a remedy that begins with a correction by the owner.
func (n *node) repairAfter(code health.Code, correct func()) {
	n.t.Helper()
	script := remedyScript(n.t, n.awaitProblem(code, ""))
	correct()
	n.mustShell(script)
	n.awaitEnd(code, "")
}
