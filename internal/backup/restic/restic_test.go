package restic

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestParseEnvironment(t *testing.T) {
	parseEnvironment := func(text string) ([]string, error) {
		file := filepath.Join(t.TempDir(), "env")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return ReadEnvironment(file)
	}
	got, err := parseEnvironment("# S3\r\nA=1\r\n\nexport B=\"x y\"\nC = '$d=#'\nEMPTY=\n")
	if diff := cmp.Diff([]string{"A=1", "B=x y", "C=$d=#", "EMPTY="}, got); diff != "" || err != nil {
		t.Error(diff, err)
	}
	for _, text := range []string{"\nhunter2", "\nmy key=hunter2", "\nRESTIC_PASSWORD=hunter2", "\nRESTIC_HOST=hunter2"} {
		if _, err := parseEnvironment(text); err == nil || !strings.Contains(err.Error(), "env:2") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

// TestFailures runs scripts in place of restic. Those that end with a sleep must be killed.
func TestFailures(t *testing.T) {
	const retry = `echo "Stat(<config/>) returned error, retrying after 1s: dial tcp: connection refused";`
	const unreadable = `echo '{"message_type":"error","error":{"message":"read a/%[1]s: stale file handle"},"item":"/a/%[1]s"}'; exec sleep 3600`
	for _, test := range []struct {
		script string
		want   error
	}{
		{`echo '{"message_type":"exit_error","code":12,"message":"Fatal: wrong password"}'; exit 12`, ErrPassword},
		{`echo "Fatal: repository does not exist"; exit 10`, ErrNoRepository},
		{`echo "Fatal: Stat: The access key ID $AWS_ACCESS_KEY_ID does not exist"; exit 1`, ErrCredentials},
		{`echo "could not load snapshots: unexpected HTTP response (403)"; exit 0`, ErrCredentials},
		{`echo "subprocess ssh: Host key verification failed."; echo "Fatal: unable to start the sftp session: connection closed"; exit 1`, ErrHostKey},
		{retry + retry + retry + "exec sleep 3600", ErrUnreachable},
		{`echo "Save(<data/1>) returned error, retrying after 1s: no space left on device"; exec sleep 3600`, ErrFull},
		{`echo "Remove(<snapshot/1>) failed: unexpected HTTP response (403)"; echo "failed to remove one or more snapshots"; exit 3`, ErrCredentials},
		{`echo "Load(<data/1>) returned error, retrying after 1s: download_cap_exceeded"; exec sleep 3600`, ErrTrafficLimit},
		{`echo '{"message_type":"error","error":{"message":"Transaction cap exceeded"},"item":"/x"}'; exec sleep 3600`, ErrTrafficLimit},
		{`echo '{"message_type":"error","error":{"message":"parts of x not found"},"item":"/x"}'; exec sleep 3600`, ErrFile},
		{fmt.Sprintf(unreadable, "daily cap exceeded"), ErrFile},
		{fmt.Sprintf(unreadable, "no space left"), ErrFile},
		{fmt.Sprintf(unreadable, "a returned error, retrying after 1s: quota"), ErrFile},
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

func TestCauseOf(t *testing.T) {
	for message, want := range map[string]error{
		"b2_download_file_by_name: 403: Cannot download file, download bandwidth or transaction (Class B) cap exceeded.": ErrTrafficLimit,
		"b2_list_file_names: 403: Transaction cap exceeded":                                                              ErrTrafficLimit,
		"googleapi: Error 403: downloadQuotaExceeded":                                                                    ErrTrafficLimit,
		"googleapi: Error 403: Quota exceeded for quota metric 'Queries', rateLimitExceeded":                             ErrTrafficLimit,
		"b2_upload_file: 403: Cannot upload files, storage cap exceeded.":                                                ErrFull,
		"write /mnt/download/data/1: disk quota exceeded":                                                                ErrFull,
		"tls: failed to verify certificate: x509: certificate signed by unknown authority":                               ErrUnknownCA,
		"tls: failed to verify certificate: x509: certificate has expired or is not yet valid":                           nil,
	} {
		if got := causeOf(message); !errors.Is(got, want) {
			t.Errorf("%s: got %v, want %v", message, got, want)
		}
	}
}

// scripted returns a client whose restic is a shell script.
func scripted(t *testing.T, script string) *Client {
	t.Helper()
	t.Chdir(t.TempDir())
	// The shell takes the name of the subcommand for its script.
	if err := os.WriteFile("backup", []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	client, err := New(Config{Binary: "/bin/sh", PasswordFile: "backup"})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestStalledResticIsKilled(t *testing.T) {
	client := scripted(t, "sleep 3600; exec sleep 3600")
	client.stallTimeout = 100 * time.Millisecond
	if _, err := client.Backup(t.Context(), Backup{}); !errors.Is(err, ErrUnreachable) {
		t.Errorf("got %v, want %v", err, ErrUnreachable)
	}
}

func TestStartWithFileOnHungShare(t *testing.T) {
	client := scripted(t, `echo '{"snapshot_id":"a"}'`)
	share := t.TempDir()
	fs := hangingfs.Mount(t, share)
	file, err := os.Create(filepath.Join(share, "file"))
	testkit.Must(t, err)
	defer file.Close()
	fs.Hang()
	defer fs.Answer()

	client.startTimeout = 100 * time.Millisecond
	if _, err := client.Backup(t.Context(), Backup{}); err == nil || !strings.Contains(err.Error(), "did not start") {
		t.Errorf("got %v, want a timeout of the start", err)
	}
}

func TestVanishedFiles(t *testing.T) {
	const script = `echo '{"snapshot_id":"a"}'; echo '{"message_type":"error","error":{"message":"%s"},"item":"/x"}' >&2; echo Warning >&2; exit 3`
	for _, test := range []struct {
		message string
		inUse   bool
		want    error
	}{
		{"open x: no such file or directory", true, nil},
		{"open x: no such file or directory", false, ErrFile},
		{"read x: input/output error", true, ErrFile},
		{"tree 1 could not be loaded; the repository could be damaged: no such file or directory", true, ErrFile},
	} {
		_, err := scripted(t, fmt.Sprintf(script, test.message)).Backup(t.Context(), Backup{InUse: test.inUse})
		if !errors.Is(err, test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
