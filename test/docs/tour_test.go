package docs

import (
	"go/doc"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"strings"
	"testing"
)

// tourStops returns what "make tour" prints for each system, by the path of the system's page. That is the comment
// of the system's example, and the output that "go test" requires of the example.
func tourStops(t *testing.T) map[string]string {
	t.Helper()
	stops := map[string]string{}
	for _, match := range regexp.MustCompile(`(?m)^\t(internal/\S+)$`).FindAllStringSubmatch(read(t, "hack/tour"), -1) {
		name := path.Join(match[1], "example_test.go")
		file, err := parser.ParseFile(token.NewFileSet(), name, read(t, name), parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		examples := doc.Examples(file)
		if len(examples) != 1 || examples[0].Output == "" {
			t.Fatalf("%s: want exactly one example, with an Output comment", name)
		}
		stops[path.Join(match[1], "../README.md")] = examples[0].Doc + "\n" + examples[0].Output
	}
	if len(stops) != 5 {
		t.Fatalf("hack/tour covers %d systems, want 5", len(stops))
	}
	return stops
}

func TestPagesShowTheTour(t *testing.T) {
	for page, stop := range tourStops(t) {
		if block := "```text\n" + stop + "```\n"; !strings.Contains(read(t, page), block) {
			t.Errorf("%s does not show its example; want\n%s", page, block)
		}
		if !strings.Contains(stop, "\nSimulated: ") {
			t.Errorf("the example of %s does not say what it simulates", page)
		}
	}
}
