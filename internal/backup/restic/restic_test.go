package restic

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseEnvironment(t *testing.T) {
	got, err := parseEnvironment("# S3\r\nA=1\r\n\nexport B=\"x y\"\nC = '$d=#'\nEMPTY=\n")
	if diff := cmp.Diff([]string{"A=1", "B=x y", "C=$d=#", "EMPTY="}, got); diff != "" || err != nil {
		t.Error(diff, err)
	}
	for _, text := range []string{"\nhunter2", "\nmy key=hunter2", "\nRESTIC_PASSWORD=hunter2"} {
		if _, err := parseEnvironment(text); err == nil || !strings.HasPrefix(err.Error(), "line 2") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

// TestFailures runs scripts in place of restic. Those that end with a sleep must be killed.
func TestFailures(t *testing.T) {
	const retry = `echo "Stat(<config/>) returned error, retrying after 1s: dial tcp: connection refused";`
	for _, test := range []struct {
		script string
		want   error
	}{
		{`echo '{"message_type":"exit_error","code":12,"message":"Fatal: wrong password"}'; exit 12`, ErrPassword},
		{`echo "Fatal: repository does not exist"; exit 10`, ErrNoRepository},
		{`echo "Fatal: Stat: The access key ID $AWS_ACCESS_KEY_ID does not exist"; exit 1`, ErrCredentials},
		{retry + retry + retry + "exec sleep 3600", ErrUnreachable},
		{`echo "Save(<data/1>) returned error, retrying after 1s: no space left on device"; exec sleep 3600`, ErrFull},
		{`echo '{"message_type":"error","error":{"message":"parts of x not found"},"item":"/x"}'; exec sleep 3600`, ErrFile},
	} {
		dir := t.TempDir()
		cfg := Config{Binary: "/bin/sh", PasswordFile: filepath.Join(dir, "password"), EnvironmentFile: filepath.Join(dir, "env")}
		script := filepath.Join(dir, "script")
		for file, content := range map[string]string{cfg.PasswordFile: "pw", cfg.EnvironmentFile: "AWS_ACCESS_KEY_ID=hunter2", script: "exec >&2;" + test.script} {
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		client, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		err = client.run(t.Context(), call{args: []string{script}, maxRetries: probeRetries, strict: true})
		if !errors.Is(err, test.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %v", test.script, err, test.want)
		}
	}
}
