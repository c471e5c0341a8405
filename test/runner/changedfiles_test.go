package runner

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// history creates the repository "origin", with three commits that are nine hours and one hour apart.
const history = `
export GIT_CONFIG_GLOBAL=/dev/null GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@example.com GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@example.com
commit() { echo "$1" >"$1" && git add "$1" && GIT_COMMITTER_DATE="2026-05-04T$2:00:00Z" git commit -qm "$1"; }
clone() { git clone -q "$@" "file://$PWD/origin" clone && cd clone; }
git init -qb main origin
(cd origin && commit old 01 && commit first 10 && commit second 11)
`

func TestChangedFiles(t *testing.T) {
	testenv.Need(t, "git")
	testkit.DependOn(t, "changed-files")
	script, err := filepath.Abs("changed-files")
	testkit.Must(t, err)

	const unknown = "unknown"
	for name, test := range map[string]struct{ steps, want string }{
		"fresh clone":      {"clone", "first second"},
		"detached head":    {"clone; git checkout -q --detach", "first second"},
		"uncommitted work": {"clone; echo edit >old; touch new", "first old second new"},
		"slow branch":      {"clone; commit third 12; commit fourth 23", "fourth third"},
		"named base":       {"clone; export HOLDFAST_BASE=HEAD~1", "second"},
		"missing base":     {"clone; export HOLDFAST_BASE=0000000000000000000000000000000000000000", unknown},
		"shallow clone":    {"clone --depth 1", unknown},
		"no repository":    {`export GIT_CEILING_DIRECTORIES="$(dirname "$PWD")"`, unknown},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-ec", history+test.steps+`; "$0" || echo `+unknown, script)
			cmd.Dir = t.TempDir()
			cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
			cmd.Stderr = t.Output()
			out, err := cmd.Output()
			testkit.Must(t, err)
			if got := strings.Join(strings.Fields(string(out)), " "); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
