package pitfalls

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
)

func TestNullValueOfASecret(t *testing.T) {
	for body, want := range map[string]string{
		"stringData:\n  user: ann\n  password: #hunter2\n": "6 stringData[password]",
		"data:\n  tls.key:\n":                              "5 data[tls.key]",
		"stringData:\n  password: null\n":                  "5 stringData[password]",
		"stringData: {password: a,hunter2}\n":              "4 stringData",
		"stringData: {\n  password: a,hunter2\n}\n":        "5 stringData",
		"stringData:\n  a: \"\"\n  password: '#hunter2'\n": "",
	} {
		parsed := apikinds.NewParser().Parse("a.yaml", []byte("apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"+body))
		if len(parsed.Problems) > 0 {
			t.Fatalf("%q: %v", body, parsed.Problems)
		}
		got := ""
		for _, w := range Find(parsed.Documents) {
			got += fmt.Sprint(w.Line, " ", w.Field)
			if strings.Contains(w.String(), "hunter2") {
				t.Errorf("%q: the warning quotes the password: %s", body, w)
			}
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", body, got, want)
		}
	}
}
