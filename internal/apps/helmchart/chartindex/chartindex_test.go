package chartindex

import (
	"encoding/json"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
)

const blockIndex = `apiVersion: v1
entries:
  db:
  - description: |
      web:
      - version: 9.9.9
    version: 3.0.0
  "web": # quoted
  - name: web
    dependencies:
    - version: 7.0.0

# a comment
    urls:
    - web.tgz
    version: 1.10
  - {name: web, version: 1.0.0}
  zoo: []
generated: "2026-01-02T03:04:05Z"
`

const jsonIndex = `{"apiVersion": "v1", "entries": {"db": [{"version": "3.0.0"}], "zoo": null,
"web": [{"name": "web", "version": "1.10", "urls": ["web.tgz"]}, {"name": "web", "version": "1.0.0"}]}}`

func TestExtract(t *testing.T) {
	const want = `{"apiVersion":"v1","entries":{"web":[{"name":"web","version":"1.10","digest":"","urls":["web.tgz"]},` +
		`{"name":"web","version":"1.0.0","digest":"","urls":null}]}}`
	for name, index := range map[string]string{
		"Helm's style":       blockIndex,
		"CRLF":               strings.ReplaceAll(blockIndex, "\n", "\r\n"),
		"indented sequences": strings.NewReplacer("\n  -", "\n    -", "\n    ", "\n      ").Replace(blockIndex),
		"JSON":               jsonIndex,
	} {
		if got, err := Extract(strings.NewReader(index), "web"); err != nil || string(got) != want {
			t.Errorf("%s: got %s, %v", name, got, err)
		}
		for cut := range len(index) {
			interrupted := io.MultiReader(strings.NewReader(index[:cut]), iotest.ErrReader(io.ErrClosedPipe))
			if _, err := Extract(interrupted, "web"); !errors.Is(err, io.ErrClosedPipe) {
				t.Fatalf("%s: interrupted at byte %d: got %v", name, cut, err)
			}
		}
	}
}

func TestOtherLayouts(t *testing.T) {
	for _, index := range []string{
		"<html>", "{entries: {}}", "entries: {web: [{version: 1.0.0}]}", "entries:\n  web: [{version: 1.0.0}]",
		"entries:\n  web:\n  - name: &n web\n  - name: *n",
	} {
		if got, err := Extract(strings.NewReader(index), "web"); !errors.Is(err, ErrLayout) {
			t.Errorf("%q: got %s, %v; want ErrLayout", index, got, err)
		}
	}
}

func TestLargeIndex(t *testing.T) {
	const entry = "  - description: one of very many versions\n    version: 1.0.0\n"
	index := strings.Replace(blockIndex, "  db:\n", "  db:\n"+strings.Repeat(entry, 44<<20/len(entry)), 1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := Extract(strings.NewReader(index), "web")
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || !strings.Contains(string(got), "web.tgz") || allocated > 1<<20 {
		t.Errorf("got %s, %v, after allocating %d bytes", got, err, allocated)
	}
}

func FuzzExtract(f *testing.F) {
	f.Add(blockIndex)
	f.Add(jsonIndex)
	f.Fuzz(func(t *testing.T, index string) {
		got, err := Extract(strings.NewReader(index), "web")
		if err == nil && !json.Valid(got) {
			t.Errorf("invalid result %s", got)
		}
	})
}
