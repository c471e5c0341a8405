package conformance

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestReadTable(t *testing.T) {
	rows, err := ReadTable(strings.NewReader("# comment\n\n05 order\ta.go:1\tpass\tA pod should *not* start (b)\n06 probes\tb.go:2\tout: no kernel\tProbe … works …\n"))
	if err != nil {
		t.Fatal(err)
	}
	if len(rows) != 2 || rows[0].Number() != "05" || rows[0].Excluded != "" || rows[1].Excluded != "no kernel" {
		t.Fatalf("got %+v", rows)
	}
	for _, test := range []struct {
		row  int
		name string
		want bool
	}{
		{0, "A pod should *not* start (b)", true},
		{0, "A pod should be not start (b)", false},
		{0, "A pod should *not* start (b) twice", false},
		{1, "Probe one works well", true},
		{1, "Probe one fails", false},
	} {
		if got := rows[test.row].Matches(test.name); got != test.want {
			t.Errorf("%q matches %q: %v, want %v", rows[test.row].Test, test.name, got, test.want)
		}
	}
}

func TestReadTableRejects(t *testing.T) {
	for text, want := range map[string]string{
		"05 a\tb\tpass":                    "3 fields",
		"05 a\tb\tmaybe\tc":                "state",
		"05 a\tb\tout: \tc":                "state",
		"5 a\tb\tpass\tc\n5 a\tb\tpass\tc": "line 2: duplicate test",
	} {
		if _, err := ReadTable(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q in it", text, err, want)
		}
	}
}

func TestCountTable(t *testing.T) {
	rows, err := ReadTable(strings.NewReader("1 a\tx\tpass\tA\n1 a\tx\tnot run\tB\n2 b\tx\tout: two nodes\tC\n2 b\tx\tpass: joined\tD\n"))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := CountTable(rows), "| 1 a | 2 | 1 | 0 | 1 |\n| 2 b | 2 | 1 | 1 | 0 |\n| all | 4 | 2 | 1 | 1 |\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant it to end in\n%s", got, want)
	}
}

func TestUnlisted(t *testing.T) {
	rows, err := ReadTable(strings.NewReader("1 a\tx\tpass\tlisted\n"))
	if err != nil {
		t.Fatal(err)
	}
	got := Unlisted(rows, []Spec{
		{Name: "listed [Conformance]", Test: "listed"},
		{Name: "new [Conformance]", Test: "new"},
	})
	if want := []string{"new"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestTable checks that the committed tables are complete and that the documentation
// shows their counts.
func TestTable(t *testing.T) {
	for name, tests := range map[string]int{"tests.tsv": 546, "cluster.tsv": 462, "kubeadm.tsv": 462, "netpol.tsv": 49, "storage.tsv": 264} {
		t.Run(name, func(t *testing.T) { checkTable(t, name, tests) })
	}
}

func checkTable(t *testing.T, name string, tests int) {
	t.Helper()
	file, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	rows, err := ReadTable(file)
	if err != nil {
		t.Fatal(err)
	}
	if len(rows) != tests {
		t.Errorf("the table has %d rows, want %d", len(rows), tests)
	}
	if !slices.IsSortedFunc(rows, func(a, b *Row) int { return strings.Compare(a.Group, b.Group) }) {
		t.Error("the table is not sorted by group")
	}
	page, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	if want := CountTable(rows); !strings.Contains(string(page), want) {
		t.Errorf("test/conformance/README.md does not match the table; want\n%s", want)
	}
}
