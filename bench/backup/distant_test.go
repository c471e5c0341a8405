package backup

import (
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/fakes/restserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	directories = flag.Int("directories", 2000, "the directories in the claim of the distant backups; each has 100 files")
	busyMiB     = flag.Int("busy-mib", 1024, "the size of its busy file, in MiB")
)

const latency = 40 * time.Millisecond

// distantStorage is a repository that delays and counts its requests.
type distantStorage struct {
	restserver.Server
	address            string
	requests, received atomic.Int64
}

func newDistantStorage(b *testing.B) *distantStorage {
	s := &distantStorage{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		s.received.Add(max(r.ContentLength, 0))
		time.Sleep(latency)
		s.ServeHTTP(w, r)
	}))
	b.Cleanup(server.Close)
	s.address = "rest:" + server.URL + "/"
	return s
}

// measure runs a command that uses the storage, and returns its cells of the table.
func (s *distantStorage) measure(b *testing.B, command string) string {
	s.requests.Store(0)
	s.received.Store(0)
	cmd := exec.Command("sh", "-c", command)
	start := time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil {
		b.Fatalf("%s: %v\n%s", command, err, out)
	}
	freeze := "none"
	if match := freezeText.FindSubmatch(out); match != nil {
		freeze = string(match[1])
	}
	state := cmd.ProcessState
	return fmt.Sprintf("%.1f s | %.1f s | %s | %d | %d KiB | %d KiB", time.Since(start).Seconds(), (state.UserTime() + state.SystemTime()).Seconds(),
		freeze, s.requests.Load(), s.received.Load()>>10, state.SysUsage().(*syscall.Rusage).Oublock/2)
}

// BenchmarkDistant compares Holdfast with plain restic on distant storage, for a claim with many directories
// and one big file that is being written.
func BenchmarkDistant(b *testing.B) {
	testenv.Need(b, "root")
	head, err := page.Head("distant-backup", fmt.Sprintf("%d directories of 100 small files, and a file of %d MiB; %v of latency; single", *directories, *busyMiB, latency))
	testkit.Must(b, err)
	dir := b.TempDir()
	own, plain := newDistantStorage(b), newDistantStorage(b)
	testkit.Must(b, os.WriteFile(dir+"/password", []byte("bench"), 0o600))
	holdfast, data := startWithClaim(b, dir, fmt.Sprintf("repository: %q, passwordFile: %s/password, appendOnly: true", own.address, dir))
	restic := fmt.Sprintf("%s/runtime/restic --repo %s --password-file %[3]s/password --cache-dir %[3]s/cache", filepath.Dir(*program), plain.address, dir)
	run(b, restic+" init")

	for i := range 100 * *directories {
		name := filepath.Join(data, fmt.Sprint(i/5000), fmt.Sprint(i/100), fmt.Sprint(i))
		testkit.Must(b, os.MkdirAll(filepath.Dir(name), 0o755))
		testkit.Must(b, os.WriteFile(name, fmt.Appendln(nil, i), 0o644))
	}
	run(b, fmt.Sprintf("mkdir %[1]s/db && head -c %[2]dM /dev/urandom >%[1]s/db/0", data, *busyMiB))

	var text strings.Builder
	text.WriteString(head + "| run | program | duration | CPU | freeze | requests | sent | local writes |\n|---|---|--:|--:|--:|--:|--:|--:|\n")
	compare := func(name, ownArgs, plainArgs string) {
		fmt.Fprintf(&text, "| %s | Holdfast | %s |\n", name, own.measure(b, holdfast+" "+ownArgs))
		fmt.Fprintf(&text, "| | restic | %s |\n", plain.measure(b, restic+" "+plainArgs))
	}
	compare("the first", "backup --now", "backup "+data)
	testkit.Must(b, os.WriteFile(data+"/0/0/0", []byte("changed"), 0o644))
	compare("one small file has changed", "backup --now", "backup "+data)
	stop := keepChanging(b, data+"/db", 1)
	compare("the big file is being written", "backup --now", "backup "+data)
	stop()
	run(b, holdfast+" down && rm -r "+data+"/* "+dir+"/cache && sync")
	compare("restore", "restore --latest --claim data", "restore latest --target "+dir+"/plain && sync -f "+dir)

	fmt.Print(text.String())
}
