package backup

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var claimMiB = flag.Int("claim-mib", 10<<10, "the size of the claim of the scheduled backups, in MiB; the disk needs twice as much")

// changedFiles is the number of files that change between two backups. Each file has 1 MiB.
const changedFiles = 100

const pod = `{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {terminationGracePeriodSeconds: 1,
  containers: [{name: app, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: v, mountPath: /data}]}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}`

// BenchmarkScheduled measures the backups of one claim to an S3 server on loopback, and their restore.
func BenchmarkScheduled(b *testing.B) {
	testenv.Need(b, "root", "weed")
	head, err := page.Head("scheduled-backup", fmt.Sprintf("One claim of %d random files of 1 MiB; SeaweedFS on the same host; single", *claimMiB))
	testkit.Must(b, err)
	dir := b.TempDir()
	root, password, environment := filepath.Join(dir, "root"), filepath.Join(dir, "password"), filepath.Join(dir, "s3.env")
	const repository = "s3:http://127.0.0.1:8333/bench"
	testkit.Must(b, os.WriteFile(password, []byte("bench"), 0o600))
	testkit.Must(b, os.WriteFile(environment, []byte("AWS_DEFAULT_REGION=us-east-1\nAWS_ACCESS_KEY_ID=bench-key\nAWS_SECRET_ACCESS_KEY=bench-secret\n"), 0o600))
	serveS3(b)
	holdfast, data := startWithClaim(b, dir, fmt.Sprintf("repository: %q, passwordFile: %s, environmentFile: %s", repository, password, environment))

	random := rand.NewChaCha8([32]byte{})
	write := func(files int) {
		for i := range files {
			f, err := os.OpenFile(filepath.Join(data, fmt.Sprint(i)), os.O_WRONLY|os.O_CREATE, 0o644)
			testkit.Must(b, err)
			_, err = io.CopyN(f, random, 1<<20)
			testkit.Must(b, errors.Join(err, f.Close()))
		}
	}

	var text strings.Builder
	text.WriteString(head + "| run | freeze | duration | CPU | sent | largest process |\n|---|--:|--:|--:|--:|--:|\n")
	write(*claimMiB)
	text.WriteString(backUp(b, holdfast, "the first"))
	write(changedFiles)
	text.WriteString(backUp(b, holdfast, "100 MiB have changed"))
	text.WriteString(backUp(b, holdfast, "nothing has changed"))
	write(changedFiles)
	stop := keepChanging(b, data, changedFiles)
	text.WriteString(backUp(b, holdfast, "100 MiB are being written"))
	stop()

	run(b, "rm -r "+data+"/* && sync")
	plain, _ := run(b, holdfast+" restic restore --no-cache --path /holdfast/claims/default/data latest --target "+dir+"/plain && sync")
	run(b, holdfast+" uninstall --yes && rm -r "+root+" "+dir+"/plain && sync")
	restore, _ := run(b, holdfast+" restore --repository "+repository+" --password-file "+password+" --environment-file "+environment)
	start, _ := run(b, holdfast+" up --detach --config "+root+"/state/restored-node.yaml && "+serves(holdfast))
	fmt.Fprintf(&text, "\n| `holdfast restore` on a blank host | `restic restore` and `sync` | ratio | then from the start to a serving pod |\n|--:|--:|--:|--:|\n"+
		"| %.1f s | %.1f s | %.2f | %.1f s |\n", restore.Seconds(), plain.Seconds(), restore.Seconds()/plain.Seconds(), start.Seconds())

	fmt.Print(text.String())
}

// startWithClaim starts a node in dir/root with settings for its backups, and a pod with a claim. It returns the
// node's command and the claim's directory.
func startWithClaim(b *testing.B, dir, backups string) (holdfast, data string) {
	testkit.Must(b, os.WriteFile(dir+"/node.yaml", fmt.Appendf(nil, `{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, nodeName: bench, apiPort: 0, kubeletPort: 0,
  backups: {%s, schedule: "@every 8760h", uploadLimit: 0}}`, backups), 0o600))
	holdfast = *program + " --root-dir " + dir + "/root"
	b.Cleanup(func() { run(b, holdfast+" uninstall --yes") })
	run(b, holdfast+" up --detach --config "+dir+"/node.yaml && "+holdfast+" backup --now")
	run(b, "echo '"+claim+"' | "+holdfast+" kubectl create -f - && echo '"+pod+"' | "+holdfast+" kubectl create -f - && "+serves(holdfast))
	volumes, err := filepath.Glob(dir + "/root/volumes/pvc-*/data")
	if err != nil || len(volumes) != 1 {
		b.Fatalf("got the volumes %q, %v", volumes, err)
	}
	return holdfast, volumes[0]
}

// serves returns a command that waits for the pod.
func serves(holdfast string) string {
	return "until " + holdfast + " kubectl exec app -- /demo echo; do sleep 0.2; done"
}

var (
	freezeText = regexp.MustCompile(`thawed after (\S+)`)
	sentText   = regexp.MustCompile(`Backup complete: (.*) added`)
)

// backUp runs a backup, and returns its row of the table.
func backUp(b *testing.B, holdfast, name string) string {
	b.Helper()
	cmd := exec.Command("sh", "-c", "exec "+holdfast+" backup --now")
	start := time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil {
		b.Fatalf("%v\n%s", err, out)
	}
	took := time.Since(start)
	freeze := "none"
	if match := freezeText.FindSubmatch(out); match != nil {
		frozen, err := time.ParseDuration(string(match[1]))
		testkit.Must(b, err)
		freeze = fmt.Sprintf("%.2f s", frozen.Seconds())
	}
	state := cmd.ProcessState
	return fmt.Sprintf("| %s | %s | %.1f s | %.1f s | %s | %d MiB |\n", name, freeze, took.Seconds(),
		(state.UserTime() + state.SystemTime()).Seconds(), sentText.FindSubmatch(out)[1], state.SysUsage().(*syscall.Rusage).Maxrss>>10)
}

// keepChanging writes to the numbered files in dir many times a second, as a busy database would.
func keepChanging(b *testing.B, dir string, files int) (stop func()) {
	done := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for round := 0; ; round++ {
			for i := range files {
				f, err := os.OpenFile(filepath.Join(dir, fmt.Sprint(i)), os.O_WRONLY, 0)
				if err != nil {
					b.Error(err)
					return
				}
				_, err = fmt.Fprint(f, round)
				if err := errors.Join(err, f.Close()); err != nil {
					b.Error(err)
				}
			}
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return func() {
		close(done)
		writer.Wait()
	}
}

// serveS3 runs SeaweedFS on the loopback interface, which bench/run makes a private one.
func serveS3(b *testing.B) {
	dir := b.TempDir()
	const config = `{"identities": [{"name": "bench", "credentials": [{"accessKey": "bench-key", "secretKey": "bench-secret"}], "actions": ["Admin"]}]}`
	testkit.Must(b, os.WriteFile(dir+"/s3.json", []byte(config), 0o600))
	cmd := exec.Command("weed", "server", "-dir="+dir, "-ip=127.0.0.1", "-master.telemetry=false", "-volume.max=100", "-volume.minFreeSpace=0",
		"-filer.localSocket="+dir+"/filer.sock", "-s3", "-s3.config="+dir+"/s3.json", "-s3.localSocket="+dir+"/s3.sock", "-s3.port.iceberg=0")
	cmd.Dir = dir
	testkit.Must(b, cmd.Start())
	b.Cleanup(func() {
		testkit.Must(b, cmd.Process.Kill())
		_ = cmd.Wait() // it was killed
	})
	testkit.Eventually(b, "the S3 server listens", func() error {
		conn, err := net.Dial("tcp", "127.0.0.1:8333")
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
