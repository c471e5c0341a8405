//go:build full

package lifetime

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// exitProblems is the exit code of "holdfast status" for a node with errors.
const exitProblems = 4

// A status is the result of "holdfast status -o json", by its released keys.
type status struct {
	code     int
	Ready    bool
	Faults   []problem
	Warnings []problem

	Applications []application
}

type problem struct{ Code, File, Object, Message, Hint string }

type application struct {
	Name, State string
	Workloads   []string
}

// application returns the application with the workload in a namespace. Its name depends on the layout.
func (s status) application(namespace string) application {
	for _, a := range s.Applications {
		if slices.ContainsFunc(a.Workloads, func(w string) bool { return strings.HasSuffix(w, " "+namespace+"/app") }) {
			return a
		}
	}
	return application{}
}

func (h *host) status() status {
	out, err := h.shell("holdfast status -o json")
	var s status
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		s.code = exit.ExitCode()
	}
	if json.Unmarshal([]byte(out), &s) != nil {
		s.code = cmp.Or(s.code, 1)
	}
	return s
}

// errors returns one line for each error.
func (s status) errors() string { return describe(s.Faults) }

func describe(problems []problem) string {
	var lines strings.Builder
	for _, f := range problems {
		fmt.Fprintf(&lines, "\n%s %s %s: %s (%s)", f.Code, f.File, f.Object, f.Message, f.Hint)
	}
	return lines.String()
}

// quotedCommand matches a command in a remedy.
var quotedCommand = regexp.MustCompile(`"(holdfast [^"]+)"`)

// readOnly matches the commands that only show more.
var readOnly = regexp.MustCompile(`^holdfast (status|logs|top|doctor|snapshots|disks$|disks -|kubectl (get|describe|logs|events))`)

// remedy returns the commands of the first remedy that is not yet in followed, and adds it. Of
// alternatives, which a semicolon separates, an operator takes the first.
func (s status) remedy(followed map[string]bool) []string {
	for _, f := range s.Faults {
		first, _, _ := strings.Cut(f.Hint, "; ")
		var commands []string
		for _, match := range quotedCommand.FindAllStringSubmatch(first, -1) {
			if !readOnly.MatchString(match[1]) {
				commands = append(commands, match[1])
			}
		}
		if len(commands) > 0 && !followed[first] {
			followed[first] = true
			return commands
		}
	}
	return nil
}
