package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestProblemsOmitUnquotedPasswords(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData:\n"
	for text, line := range map[string]int{
		secret + "  password: *hunter2\n":             5,
		secret + "  password: !hunter2 x\n":           5,
		secret + "  password: !!int hunter2\n":        5,
		webPod + "    env: PASSWORD=hunter2\n":        9,
		webPod + "    env:\n    - PASSWORD=hunter2\n": 10,
	} {
		problems := New().Parse("a.yaml", []byte(text)).Problems
		if len(problems) != 1 || problems[0].Line != line || strings.Contains(problems[0].String(), "hunter2") {
			t.Errorf("%s: got %v, want one problem at line %d, without the password", text, problems, line)
		}
	}
}

// TestProblemsDoNotDependOnSecrets compares the problems for two secrets, so it notices even one quoted character.
func TestProblemsDoNotDependOnSecrets(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"
	parser := New()
	other := strings.NewReplacer(testkit.Marker, "zqxjkw9", "\xfc", "\xfd")
	for _, valid := range []string{
		secret + "stringData:\n  password: hunter2\n",
		secret + "stringData: {password: hunter2}\n",
		secret + "type: kubernetes.io/dockerconfigjson\nstringData:\n  .dockerconfigjson: |\n    {\"password\":\n    \"hunter2\"}\n",
		secret + "type: kubernetes.io/dockercfg\nstringData:\n  .dockercfg: |\n    {\"password\":\n    \"hunter2\"}\n",
		`{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"password":` + "\n\"hunter2\"}}\n",
		webPod + "    env:\n    - {name: PASSWORD, value: hunter2}\n",
	} {
		problems := func(text string) string {
			return fmt.Sprint(parser.Parse("a.yaml", []byte(text)).Problems, CheckSyntax("a.yaml", []byte(text)))
		}
		if got := problems(valid); got != "[] []" {
			t.Fatalf("%q: got %s", valid, got)
		}
		for _, text := range testkit.Typos(valid) {
			if first, second := problems(text), problems(other.Replace(text)); first != second {
				t.Errorf("%q: got %s, and for another secret %s", text, first, second)
			}
		}
	}
}
