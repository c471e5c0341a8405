// Package docs checks the documentation against the code: links, titles, cited tests, examples,
// quoted messages, metrics and configuration fields.
package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const root = "../.."

// read returns the content of a file, given its path from the repository's root.
func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// pages returns the text of every Markdown page, by its path from the repository's root.
func pages(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (name[0] == '.' || name == "bin" || name == "dist" || d.Name() == "testdata"):
			return fs.SkipDir
		case path.Ext(name) == ".md":
			out[name] = read(t, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(out) < 10 {
		t.Fatalf("found only %d pages", len(out))
	}
	return out
}

var (
	link     = regexp.MustCompile(`\]\(([^)#]*)(?:#([^)]*))?\)`)
	fenced   = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	heading  = regexp.MustCompile(`(?m)^(#+) (.*)$`)
	notInURL = regexp.MustCompile(`[^a-z0-9 _-]`)
)

// headings returns each heading of a page as its line, its number signs and its text.
func headings(page string) [][]string {
	return heading.FindAllStringSubmatch(fenced.ReplaceAllString(page, ""), -1)
}

func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(headings(page), func(h []string) bool {
		return strings.ReplaceAll(notInURL.ReplaceAllString(strings.ToLower(h[2]), ""), " ", "-") == anchor
	})
}

func TestLinks(t *testing.T) {
	all := pages(t)
	for name, text := range all {
		for _, match := range link.FindAllStringSubmatch(text, -1) {
			target, anchor := name, match[2]
			if strings.Contains(match[1], "://") {
				continue
			} else if match[1] != "" {
				target = path.Join(path.Dir(name), match[1])
			}
			if _, err := os.Stat(filepath.Join(root, target)); err != nil {
				t.Errorf("%s: broken link: %v", name, err)
			} else if anchor != "" && !hasAnchor(all[target], anchor) {
				t.Errorf("%s: broken link: %s has no heading #%s", name, target, anchor)
			}
		}
	}
}

// TestIndex checks that the manual's index links to every page.
func TestIndex(t *testing.T) {
	const index = "docs/README.md"
	all := pages(t)
	for name := range all {
		page, inManual := strings.CutPrefix(name, "docs/")
		if inManual && name != index && !strings.Contains(all[index], "("+page+")") {
			t.Errorf("%s does not link to %s", index, name)
		}
	}
}

// TestPagesNamedInCode checks the paths of pages in messages and comments.
func TestPagesNamedInCode(t *testing.T) {
	all := pages(t)
	for _, name := range regexp.MustCompile(`\bdocs/[a-z0-9/-]+\.md`).FindAllString(sources(t), -1) {
		if _, ok := all[name]; !ok {
			t.Errorf("the code names %s, which does not exist", name)
		}
	}
}

// TestTitles checks that each page of the manual starts with its only title, and that the title is short.
func TestTitles(t *testing.T) {
	for name, text := range pages(t) {
		if !strings.HasPrefix(name, "docs/") {
			continue
		}
		if strings.HasPrefix(text, "<!--") {
			_, text, _ = strings.Cut(text, "-->")
		}
		if !strings.HasPrefix(strings.TrimSpace(text), "# ") {
			t.Errorf("%s does not start with a title", name)
		}
		for i, h := range headings(text) {
			if i == 0 && len(strings.Fields(h[2])) > 3 {
				t.Errorf("%s: title %q is longer than three words", name, h[2])
			} else if i > 0 && h[1] == "#" {
				t.Errorf("%s has a second title: %s", name, h[2])
			}
		}
	}
}

// citation is how a page names a test: `internal/kubelet/statuscache/pleg TestCacheFirst`,
// optionally followed by /CASE.
var citation = regexp.MustCompile("`((?:internal|cmd|test)[a-z0-9/]*) ((?:Test|Fuzz)[A-Za-z0-9]+(?:/[^`]+)?)`")

func TestNamedTestsExist(t *testing.T) {
	index, count := testIndex{}, 0
	for name, text := range pages(t) {
		for _, match := range citation.FindAllStringSubmatch(text, -1) {
			count++
			index.check(t, name, match[1], match[2])
		}
	}
	if count < 10 {
		t.Errorf("found only %d citations; check the pattern", count)
	}
}

func TestCompatTable(t *testing.T) {
	index, count := testIndex{}, 0
	for i, line := range strings.Split(read(t, "test/compat.tsv"), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		where := "test/compat.tsv:" + strconv.Itoa(i+1)
		columns := strings.Split(line, "\t")
		if len(columns) != 3 {
			t.Errorf("%s: got %d columns, want behaviour, package and test", where, len(columns))
			continue
		}
		count++
		if columns[1] != "-" || columns[2] != "no test" {
			index.check(t, where, columns[1], columns[2])
		}
	}
	if count < 100 {
		t.Errorf("the table has only %d rows", count)
	}
}

// A test that soak-only.txt misnames stays in the full tier, and one with an unknown layer runs nowhere.
func TestSoakOnlyList(t *testing.T) {
	index := testIndex{}
	for i, line := range strings.Split(read(t, "test/runner/soak-only.txt"), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		where := "test/runner/soak-only.txt:" + strconv.Itoa(i+1)
		columns := strings.Split(line, " ")
		if len(columns) != 3 || !slices.Contains([]string{"long", "ageing", "silence", "upstream"}, columns[2]) {
			t.Errorf("%s: got %q, want a package, a test, and long, ageing, silence or upstream", where, line)
			continue
		}
		index.check(t, where, columns[0], strings.ReplaceAll(columns[1], "_", " "))
	}
}

// A testIndex caches the tests of packages, by directory.
type testIndex map[string]packageTests

// check fails t unless the package in dir has the test, which is TestName or TestName/CASE.
func (index testIndex) check(t *testing.T, where, dir, test string) {
	t.Helper()
	if _, ok := index[dir]; !ok {
		index[dir] = readTests(t, dir)
	}
	function, subtest, _ := strings.Cut(test, "/")
	if !slices.Contains(index[dir].functions, function) {
		t.Errorf("%s: %s has no test %s", where, dir, function)
	} else if subtest != "" && !slices.Contains(index[dir].words, subtest) {
		t.Errorf("%s: %s has no case %s", where, dir, test)
	}
}

// packageTests holds a package's test functions, and the candidates for names of cases: the string
// literals of its test files and the file names in its testdata.
type packageTests struct{ functions, words []string }

func readTests(t *testing.T, dir string) packageTests {
	t.Helper()
	var out packageTests
	files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(parsed, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				if node.Recv == nil {
					out.functions = append(out.functions, node.Name.Name)
				}
			case *ast.BasicLit:
				if text, err := strconv.Unquote(node.Value); err == nil && node.Kind == token.STRING {
					out.words = append(out.words, text)
				}
			}
			return true
		})
	}
	err = filepath.WalkDir(filepath.Join(root, dir, "testdata"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			out.words = append(out.words, strings.TrimSuffix(d.Name(), filepath.Ext(path)))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

var metricName = regexp.MustCompile("`(holdfast_[a-z_]+)`")

// TestNamedMetricsExist checks that the code registers every holdfast_ metric that a page names.
func TestNamedMetricsExist(t *testing.T) {
	source := sources(t)
	for name, text := range pages(t) {
		for _, match := range metricName.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(source, `"`+match[1]+`"`) {
				t.Errorf("%s names the metric %s, which does not exist", name, match[1])
			}
		}
	}
}

// sources returns the text of the product's Go files.
func sources(t *testing.T) string {
	t.Helper()
	var b strings.Builder
	for _, dir := range []string{"cmd", "internal"} {
		err := filepath.WalkDir(filepath.Join(root, dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			b.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return b.String()
}

// TestConfigurationIsComplete checks that the configuration page names every field
// of the configuration file and every flag of "holdfast up".
func TestConfigurationIsComplete(t *testing.T) {
	all := pages(t)
	page := all["docs/reference/configuration.md"]
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, "internal/nodemodel/nodeconfig/config.go"), nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	fields := 0
	ast.Inspect(file, func(node ast.Node) bool {
		field, ok := node.(*ast.Field)
		if !ok || field.Tag == nil {
			return true
		}
		_, tag, _ := strings.Cut(field.Tag.Value, `json:"`)
		if name, _, _ := strings.Cut(strings.TrimSuffix(tag, "\"`"), ","); name != "-" {
			fields++
			if !strings.Contains(page, "`"+name+"`") && name != "apiVersion" && name != "kind" {
				t.Errorf("docs/reference/configuration.md does not name the field %s", name)
			}
		}
		return true
	})
	if fields < 5 {
		t.Errorf("only %d fields were found", fields)
	}
	for _, title := range []string{"holdfast up", "Node flags"} {
		_, section, found := strings.Cut(all["docs/reference/cli.md"], "\n## "+title+"\n")
		if !found {
			t.Fatalf("docs/reference/cli.md has no section %q", title)
		}
		section, _, _ = strings.Cut(section, "\n## ")
		for _, match := range regexp.MustCompile("`(?:-[a-z], )?(--[a-z-]+)").FindAllStringSubmatch(section, -1) {
			if !strings.Contains(page, "`"+match[1]+"`") {
				t.Errorf("docs/reference/configuration.md does not name the flag %s", match[1])
			}
		}
	}
}

// TestQuotedMessages checks that the code contains each message in the first column of the
// troubleshooting tables. An ellipsis stands for a variable part.
func TestQuotedMessages(t *testing.T) {
	source, quoted := sources(t), regexp.MustCompile("`([^`]+)`")
	rows := regexp.MustCompile("(?m)^\\| (`[^|]+)").FindAllStringSubmatch(read(t, "docs/recover/troubleshooting.md"), -1)
	if len(rows) < 20 {
		t.Errorf("found only %d rows with messages", len(rows))
	}
	for _, row := range rows {
		for _, message := range quoted.FindAllStringSubmatch(row[1], -1) {
			for part := range strings.SplitSeq(message[1], "…") {
				if !strings.Contains(source, strings.TrimSpace(part)) {
					t.Errorf("docs/recover/troubleshooting.md quotes %q, which is not in the code", message[1])
				}
			}
		}
	}
}

// TestConformanceTotals checks the summary against the totals of the suites, which
// test/conformance checks against the results.
func TestConformanceTotals(t *testing.T) {
	totals := regexp.MustCompile(`(?m)^\| all \| (\d+) \| (\d+) \|`).FindAllStringSubmatch(read(t, "test/conformance/README.md"), -1)
	if len(totals) != 5 {
		t.Fatalf("found %d totals, want one for each of the five suites", len(totals))
	}

	// The summary has no column of all tests, so each row must add up to its suite.
	var sums [][2]int
	for _, row := range regexp.MustCompile(`(?m)^\|[^|]+\| (\d+) \| (\d+) \| (\d+) \| Holdfast `).FindAllStringSubmatch(read(t, "docs/compatibility.md"), -1) {
		passed, failed, notApplicable := number(t, row[1]), number(t, row[2]), number(t, row[3])
		sums = append(sums, [2]int{passed + failed + notApplicable, passed})
	}
	for _, total := range totals {
		i := slices.Index(sums, [2]int{number(t, total[1]), number(t, total[2])})
		if i < 0 {
			t.Fatalf("docs/compatibility.md has no row with %s tests, of which %s passed", total[1], total[2])
		}
		sums = slices.Delete(sums, i, i+1)
	}

	kubeadm := totals[1]
	if want := kubeadm[2] + " of " + kubeadm[1]; !strings.Contains(read(t, "README.md"), want) {
		t.Errorf("README.md does not say %q", want)
	}
}

func number(t *testing.T, text string) int {
	t.Helper()
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
