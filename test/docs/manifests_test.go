package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
)

// check fails if text, a manifest, has a problem or a pod that a node rejects.
func check(t *testing.T, name, text string) {
	t.Helper()
	result := apikinds.NewParser().Parse(name, []byte(text))
	for _, problem := range result.Problems {
		t.Error(problem)
	}
	if len(result.Documents) == 0 {
		t.Errorf("%s has no documents", name)
	}
	for _, doc := range result.Documents {
		pod, ok := doc.Object.(*v1.Pod)
		if !ok {
			continue
		}
		pod = pod.DeepCopy()
		pod.UID = "uid"
		if rejection := podadmit.Admit(podadmit.Node{}, pod, nil); rejection != nil {
			t.Errorf("%s: pod %s is rejected: %s: %s", name, pod.Name, rejection.Reason, rejection.Message)
		}
	}
}

func TestExamples(t *testing.T) {
	paths, err := filepath.Glob(filepath.Join(root, "examples", "*.yaml"))
	if err != nil || len(paths) < 5 {
		t.Fatalf("examples: %v, %v", paths, err)
	}
	names := map[manifest.Key]string{}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			check(t, filepath.Base(path), string(text))
			for _, doc := range apikinds.NewParser().Parse("x.yaml", text).Documents {
				if other, taken := names[doc.Key]; taken {
					t.Errorf("%s is in %s too: not all examples can be copied at once", doc.Key, other)
				}
				names[doc.Key] = filepath.Base(path)
			}
		})
	}
}

var block = regexp.MustCompile("(?ms)^```yaml\n(.*?)^```\n")

// TestManifestsInPages validates every YAML block that starts like a core API object.
// Deliberately invalid blocks start with a comment; see TestProblemsInPages.
func TestManifestsInPages(t *testing.T) {
	for name, text := range pages(t) {
		for _, match := range block.FindAllStringSubmatch(text, -1) {
			if strings.HasPrefix(match[1], "apiVersion: v1\n") {
				check(t, name, match[1])
			}
		}
	}
}

// invalid matches an invalid manifest and its problems: a yaml block whose
// first line is a comment with the file's name, then a text block.
var invalid = regexp.MustCompile("(?ms)^```yaml\n# ([a-z-]+\\.yaml)\n(.*?)^```\n+```text\n(.*?)^```\n")

// TestProblemsInPages checks that each invalid manifest in the manual yields the messages below it.
// The comment with the file's name does not count as a line.
func TestProblemsInPages(t *testing.T) {
	matches := invalid.FindAllStringSubmatch(pages(t)["docs/deploy/manifests.md"], -1)
	if len(matches) == 0 {
		t.Error("no broken manifest was found")
	}
	for _, match := range matches {
		name, text, want := match[1], match[2], match[3]
		var got strings.Builder
		result := apikinds.NewParser().Parse(name, []byte(text))
		for _, doc := range result.Documents {
			result.Problems = append(result.Problems, manifest.CheckRunnable(doc)...)
		}
		for _, problem := range result.Problems {
			got.WriteString(problem.String() + "\n")
		}
		if got.String() != want {
			t.Errorf("%s says\n%s, and docs/deploy/manifests.md says\n%s", name, got.String(), want)
		}
	}
}
