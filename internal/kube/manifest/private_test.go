package manifest

import (
	"strings"
	"testing"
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
