package manifesturl

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// tagged serves a body with an ETag, and responds to conditional requests.
func tagged(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(body))))
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(body))
	}
}

func TestUpgradeAppliesNoRejectedEdit(t *testing.T) {
	const repeated = "  hostPID: false\n  hostPID: true\n"
	for name, test := range map[string]struct {
		before, want string // the response at the upgrade, and the set after it
	}{
		"a repeated key":                {pod("a", "2") + repeated, "a=1* !Refused !DuplicateKey"},
		"another node's name":           {pod("a", "2") + "  nodeName: other\n", "a=1* !Refused !Refused"},
		"next to a valid pod":           {pod("a", "2") + repeated + "---\n" + pod("b", "1"), "a=1* b=1 !Refused !DuplicateKey"},
		"an edit that was always valid": {pod("a", "2") + "  nodeName: n1\n", "a=2"},
		"no edit":                       {pod("a", "1"), "a=1"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, httptest.NewServer)
			file := filepath.Join(t.TempDir(), "state.json")
			start := func() *follower {
				return follow(t, Source{URL: s.URL}, withState(file), func(c *Config) { c.InCluster, c.Parser = true, parser.Lenient() })
			}

			s.serve(tagged(pod("a", "1")))
			f := start()
			f.want("a=1")
			f.stop()
			rewriteAs080(t, file)

			s.serve(tagged(test.before))
			for range 2 { // the upgrade, and a restart
				f = start()
				f.want(test.want)
				f.stop()
			}

			s.serve(tagged(pod("a", "3") + repeated))
			start().want("a=3")
		})
	}
}

// rewriteAs080 removes from a state file what Holdfast 0.8.0 did not write.
func rewriteAs080(t *testing.T, file string) {
	t.Helper()
	data, err := os.ReadFile(file)
	testkit.Must(t, err)
	var fields map[string]json.RawMessage
	testkit.Must(t, json.Unmarshal(data, &fields))
	if fields["rejected"] == nil {
		t.Fatalf("the state file cannot be told from one of 0.8.0: %s", data)
	}
	delete(fields, "rejected")
	data, err = json.Marshal(fields)
	testkit.Must(t, err)
	testkit.Must(t, os.WriteFile(file, data, 0o600))
}
