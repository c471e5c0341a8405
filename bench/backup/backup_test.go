// Package backup compares "holdfast backup --volumes" with tar and zstd. Run it with bench/run backup.
package backup

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	program  = flag.String("holdfast", "../../bin/holdfast", "the binary to measure")
	pageFile = flag.String("page", "", "the page to write the table of the small files to; default: only print it")
	dataMiB  = flag.Int("mib", 2048, "the size of the largest data set, in MiB")
	rounds   = flag.Int("rounds", 5, "how often each command is timed")
)

const claim = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}}`

// BenchmarkBackup times both commands in turns, on cached data, until their output is on disk.
func BenchmarkBackup(b *testing.B) {
	testenv.Need(b, "root", "tar", "zstd")
	head, err := page.Head("backup", fmt.Sprintf("One claim of cached, compressible files; median of %d", *rounds))
	testkit.Must(b, err)
	root, out := b.TempDir(), filepath.Join(b.TempDir(), "out.tar.zst")
	holdfast := *program + " --root-dir " + root
	b.Cleanup(func() { run(b, holdfast+" uninstall --yes") })
	run(b, holdfast+" up --detach --node-name bench --api-port 0 --kubelet-port 0")
	run(b, "echo '"+claim+"' | "+holdfast+" kubectl create -f -")
	run(b, "tar -cT /dev/null | "+holdfast+" volume import data")
	volumes, err := filepath.Glob(filepath.Join(root, "volumes", "pvc-*", "data"))
	if err != nil || len(volumes) != 1 {
		b.Fatalf("got the volumes %q, %v", volumes, err)
	}
	data := filepath.Join(volumes[0], "files")

	var text strings.Builder
	text.WriteString(head + "| data | `holdfast backup --volumes` | `tar \\| zstd` | ratio | sizes of the output | Holdfast's peak memory |\n|---|---|---|---|---|---|\n")
	for _, set := range []struct{ files, size int }{{4, *dataMiB << 16}, {16, *dataMiB << 16}, {*dataMiB * 32, 8 << 10}} {
		fill(b, data, set.files, set.size)
		var ours, theirs []time.Duration
		var ourSize, theirSize, memory int64
		for range *rounds {
			took, peak := run(b, "exec "+holdfast+" backup --volumes "+out)
			ours, memory, ourSize = append(ours, took), max(memory, peak), takeSize(b, out)
			took, _ = run(b, "tar -cS --xattrs -C "+volumes[0]+" . | zstd -q -o "+out+" && sync "+out)
			theirs, theirSize = append(theirs, took), takeSize(b, out)
		}
		fmt.Fprintf(&text, "| %d files of %d KiB | %.2f s | %.2f s | %.2f | %d and %d MiB | %d MiB |\n",
			set.files, set.size>>10, median(ours), median(theirs), median(ours)/median(theirs), ourSize>>20, theirSize>>20, memory>>20)
	}
	fmt.Print(text.String())
}

// run runs a shell command, and returns its duration and peak resident memory in bytes.
func run(b *testing.B, command string) (time.Duration, int64) {
	b.Helper()
	cmd := exec.Command("bash", "-o", "pipefail", "-c", command)
	start := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%s: %v\n%s", command, err, out)
	}
	return time.Since(start), int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) << 10 //nolint:unconvert // int32 on arm
}

// fill replaces dir by files of about size bytes, which hold rows as in a database's dump.
func fill(b *testing.B, dir string, files, size int) {
	b.Helper()
	testkit.Must(b, os.RemoveAll(dir))
	random := rand.New(rand.NewPCG(1, 2))
	for i := range files {
		path := filepath.Join(dir, fmt.Sprint(i/1000), fmt.Sprint(i))
		testkit.Must(b, os.MkdirAll(filepath.Dir(path), 0o755))
		f, err := os.Create(path)
		testkit.Must(b, err)
		w := bufio.NewWriter(f)
		for row, written := 0, 0; written < size; row++ {
			n, err := fmt.Fprintf(w, "%d\tcustomer-%d@example.com\t%016x\tshipped\t%d\n", row, random.IntN(50_000), random.Uint64(), random.IntN(1000))
			testkit.Must(b, err)
			written += n
		}
		testkit.Must(b, errors.Join(w.Flush(), f.Close()))
	}
	run(b, "sync -f "+dir)
}

// takeSize removes a file and returns its size.
func takeSize(b *testing.B, path string) int64 {
	b.Helper()
	info, err := os.Stat(path)
	testkit.Must(b, errors.Join(err, os.Remove(path)))
	return info.Size()
}

func median(times []time.Duration) (seconds float64) {
	return slices.Sorted(slices.Values(times))[len(times)/2].Seconds()
}
