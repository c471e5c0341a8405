package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestIsForeign(t *testing.T) {
	for text, want := range map[string]bool{
		"{\n\t\"extends\": [\"config:base\"]\n}": true,
		"apiVersion: v2\nname: chart":            true,
		"kind: DaemonSet\nimage: {tag: x}":       true,
		"%YAML 1.1\n---\na: b":                   true,
		"a: &x b\n---\nc: *x":                    true,
		"- hosts: all":                           true,
		"apiVersion: v1\nknd: Pod\nmetadata: {}": false,
		"a: b\n---\nKind: Pod\nspec: {}":         false,
		"- {apiVersion: v1, kind: Pod}":          false,
		"apiVersion: v1":                         false,
		"services: {web: {image: web}}":          false,
		"a: [":                                   false,
		"":                                       false,
	} {
		if got := IsForeign([]byte(text)); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}

// checkSkimming compares the results for a file with and without skimming.
func checkSkimming(t *testing.T, p *Parser, data []byte, size int) {
	t.Helper()
	for _, parser := range []*Parser{p, p.Lenient()} {
		skimming, whole := *parser, *parser
		skimming.skimSize, whole.skimSize = size, MaxFileSize
		for _, file := range []string{"a.yaml", "a.json"} {
			if diff := cmp.Diff(skimming.Parse(file, data), whole.Parse(file, data)); diff != "" {
				t.Fatalf("%s in steps of %d bytes (-got +want):\n%s\n%q\nabridged:\n%q", file, size, diff, data, abridge(data, size))
			}
		}
	}
	text, errText := textfile.Decode(data)
	var stream foreignDocuments
	want := errText == nil && stream.add(text) == nil && stream.hasCollection && !stream.hasManifest
	if got := isForeign(data, size); got != want {
		t.Fatalf("foreign in steps of %d bytes: got %t, want %t\n%q\nabridged:\n%q", size, got, want, data, abridge(data, size))
	}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// randomNode returns a tree in mixed styles, with the keys and values that the parser's messages depend on.
func randomNode(r *rand.Rand, depth int) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode}
	if r.IntN(30) == 0 {
		n.LineComment = "# it's [a, comment"
	}
	if depth == 0 || r.IntN(depth+1) == 0 {
		n.Value = pick(r, "1", "2.5", "a", "é, ü", "it's", "two\nlines\n", "[x", "", "null", "image", "v1", "Pod", "why?", "a\u2028b",
			"ENC[AES256_GCM,data:a,iv:b,tag:c,type:str]")
		n.Style = pick(r, 0, 0, 0, 0, yaml.DoubleQuotedStyle, yaml.SingleQuotedStyle, yaml.LiteralStyle, yaml.FoldedStyle)
		return n
	}
	n.Kind = pick(r, yaml.MappingNode, yaml.SequenceNode)
	n.Style = pick(r, 0, 0, yaml.FlowStyle)
	for i := range r.IntN(9) {
		if n.Kind == yaml.MappingNode {
			key := fmt.Sprint("k", i)
			if r.IntN(4) == 0 {
				key = pick(r, "kind", "Kind", "apiVersion", "metadata", "name", "namespace", "services", "image", "sops", "mac", "items", "long\nkey")
			}
			n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key})
		}
		n.Content = append(n.Content, randomNode(r, depth-1))
	}
	return n
}

// randomFile returns YAML or JSON, which may be damaged.
func randomFile(t *testing.T, r *rand.Rand) []byte {
	root := randomNode(r, 3)
	text, err := yaml.Marshal(root)
	testkit.Must(t, err)
	if tree, problems := (chunk{data: text}).tree(); len(problems) == 0 && tree != nil && r.IntN(3) == 0 {
		text, err = json.MarshalIndent(tree.generic(), "", "\t")
		testkit.Must(t, err)
		if r.IntN(2) == 0 {
			text = []byte(strings.NewReplacer("\n", "", "\t", "").Replace(string(text)))
		}
	}

	for range pick(r, 0, 0, 1, 2, 6) {
		// After a space, most of these leave the syntax valid.
		at := r.IntN(len(text) + 1)
		if i := bytes.Index(text[at:], []byte(pick(r, ": ", "- ", ", "))); i >= 0 && r.IntN(4) > 0 {
			at += i + 2
		}
		damage := pick(r, "&a ", "&a ", "*a #", "!tag ", "!!int ", ".nan #", "<<: ", "? ", "\n", "\n---\n", "\n...\n", "\t", " ", "\"", "]", ",", ": ", "1e999")
		text = bytes.Join([][]byte{text[:at], text[at:]}, []byte(damage))
	}
	if r.IntN(10) == 0 {
		text = text[:r.IntN(len(text)+1)]
	}
	return text
}

func TestSkimmingChangesNoResult(t *testing.T) {
	p := New()
	r := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	const files = 300
	abridged := 0
	for range files {
		data, size := randomFile(t, r), 1+r.IntN(200)
		checkSkimming(t, p, data, size)
		if !bytes.Equal(abridge(data, size), data) {
			abridged++
		}
	}
	if abridged < files/10 {
		t.Errorf("only %d of %d files were abridged", abridged, files)
	}

	corpus, err := txtar.ParseFile(corpusFile)
	testkit.Must(t, err)
	for _, file := range corpus.Files {
		checkSkimming(t, p, file.Data, 20)
	}

	rows := strings.Repeat("- {a: 1}\n", 20)
	keys := "a: 1\nb: 2\nc: 3\nd: 4\ne: 5\nf: 6\ng: 7\n"
	for _, text := range []string{
		rows + "- {apiVersion: v1, kind: Pod}\n" + rows,
		rows + strings.Repeat("- .nan\n- 1\n", 2*maxFileProblems),
		rows + "- " + strings.Repeat("[", maxDepth+1) + strings.Repeat("]", maxDepth+1) + "\n" + rows,
		keys + "services: {a: 1, b: 2, c: {a: 1, b: 2, image: x, c: 3, d: 4, e: 5}, d: 4, e: 5, f: 6}\n" + keys,
		keys + "metadata:\n  a: 1\n  name: |+\n    web\n  b: 2\n  c: 3\n  d: 4\n  e: 5\n" + keys,
	} {
		checkSkimming(t, p, []byte(text), 10)
	}
	checkSkimming(t, New(), []byte("- &a {b: 1}\n"+strings.Repeat("- *a\n", 3*maxAliased)), skimSize)
}

func FuzzSkimming(f *testing.F) {
	f.Add([]byte("a: 1\nb: [1, 2, 3, 4, 5, 6]\nc:\n- x\n- &y y\n- z\n-\n  k: v\n- *y\n- w\nKind: 'it''s'\nd: |\n  [\ne: 5\n"), uint8(5))
	f.Add([]byte(`{"a":1,"b":[1,2,3,4,5],"metadata":{"x":1,"y":2,"name":"n"},"c":"é,","d":{},"e":null}`), uint8(3))
	p := New()
	f.Fuzz(func(t *testing.T, data []byte, size uint8) {
		checkSkimming(t, p, data, 1+int(size))
	})
}

// peakHeap returns by how much the live heap has grown, at most, while f ran.
func peakHeap(f func()) int {
	live := func() int {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	runtime.GC()
	before := live()

	peak := before
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(time.Millisecond):
				peak = max(peak, live())
			}
		}
	})
	f()
	close(done)
	wg.Wait()
	return max(peak, live()) - before
}

func TestDataFileTakesLittleMemory(t *testing.T) {
	// A concurrent collector would count the garbage of its own cycle as live.
	const exact = "gcstoptheworld=1"
	if os.Getenv("GODEBUG") != exact {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "GODEBUG="+exact)
		out, err := cmd.CombinedOutput()
		t.Logf("%s", out)
		testkit.Must(t, err)
		return
	}

	const size, multiple = 512 << 10, 8
	fill := func(head, format, tail string) []byte {
		text := []byte(head)
		for i := 0; len(text) < size; i++ {
			text = append(text, strings.ReplaceAll(format, "N", fmt.Sprint(i))...)
		}
		return append(text, tail...)
	}
	p := New()
	p.skimSize = 2 << 10
	for name, data := range map[string][]byte{
		"object.json":    fill(`{"type":"Polygon","features":[`, `{"name":"a, b","at":[[N,2.5],[3,4]]},`, `{}]}`),
		"array.json":     fill("[\n", "N,\n", "0]"),
		"keys.json":      fill("{", `"N":1,`, `"z":1}`),
		"json.yaml":      fill("[", `{"kind":"a, 'b","at":[N,2]},`, "0]"),
		"flow.yaml":      fill("{rows: [", "[N, 'it''s, a'], ", "0]}"),
		"list.yaml":      fill("", "- id: N # it's\n  at:\n  - 1\n  - .nan\n", ""),
		"keys.yaml":      fill("all:\n  rows:\n", "    N: [1, 2]\n    tN: |\n      [\n", ""),
		"dashes.yaml":    fill("", "-\n    a: N\n", ""),
		"truncated.yaml": fill("rows: [\n", "N,\n", ""),
		"documents.yaml": fill("", "---\na: N # b\n", ""),
	} {
		var r Result
		peak := peakHeap(func() {
			r = p.Parse(name, data)
			isForeign(data, p.skimSize)
		})
		t.Logf("%s: %.1f times its size", name, float64(peak)/size)
		if peak > multiple*size || len(r.Problems) == 0 {
			t.Errorf("%s: got %d problems with %d times its size, want some with at most %d times", name, len(r.Problems), peak/size, multiple)
		}
	}
}
