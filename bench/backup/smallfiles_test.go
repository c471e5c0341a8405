package backup

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/olddisk"
	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var smallFiles = flag.Int("files", 100_000, "the number of files in the claim of the small-files benchmark")

// BenchmarkSmallFiles compares the CPU time of Holdfast and plain restic for a claim with many small files.
func BenchmarkSmallFiles(b *testing.B) {
	testenv.Need(b, "root")
	table, err := page.Begin(b.Context(), page.Config{
		File: *pageFile, Part: "small-files-backup", VersionCommand: []string{*program, "version"},
		Method: fmt.Sprintf("%d random files of 1 KiB, a day old; one run.", *smallFiles),
	})
	testkit.Must(b, err)
	dir := b.TempDir()
	testkit.Must(b, os.WriteFile(dir+"/password", []byte("bench"), 0o600))
	restic := fmt.Sprintf("%s/runtime/restic --repo %[2]s/plain --password-file %[2]s/password --cache-dir %[2]s/cache", filepath.Dir(*program), dir)
	// restic calibrates the cost of a new key by the clock, so both repositories get the same key.
	run(b, fmt.Sprintf("%s init && cp -a %[2]s/plain %[2]s/own", restic, dir))
	disk := olddisk.Disk{Image: dir + "/volumes.img", Dir: dir + "/root/volumes"}
	testkit.Must(b, disk.Create(b.Context()))
	b.Cleanup(func() { run(b, "umount "+disk.Dir) })
	// With appendOnly, "backup --now" does the work of an hourly run, which applies no retention either.
	holdfast, data := startWithClaim(b, dir, fmt.Sprintf("repository: %[1]s/own, passwordFile: %[1]s/password, appendOnly: true", dir))

	random := rand.NewChaCha8([32]byte{})
	write := func(files int) {
		content := make([]byte, 1<<10)
		for i := range files {
			_, err := random.Read(content)
			testkit.Must(b, err)
			name := filepath.Join(data, fmt.Sprint(i/100), fmt.Sprint(i))
			testkit.Must(b, os.MkdirAll(filepath.Dir(name), 0o755))
			testkit.Must(b, os.WriteFile(name, content, 0o644))
		}
		run(b, "sync -f "+data)
	}

	var text strings.Builder
	text.WriteString("| run | Holdfast's CPU | restic's CPU | ratio | Holdfast's largest process | restic's memory |\n|---|--:|--:|--:|--:|--:|\n")
	compare := func(name string) {
		plainCPU, plainMemory := usageOf(b, restic+" backup "+data)
		ownCPU, ownMemory := usageOf(b, holdfast+" backup --now")
		fmt.Fprintf(&text, "| %s | %.1f s | %.1f s | %.2f | %d MiB | %d MiB |\n",
			name, ownCPU.Seconds(), plainCPU.Seconds(), ownCPU.Seconds()/plainCPU.Seconds(), ownMemory>>20, plainMemory>>20)
	}
	write(*smallFiles)
	run(b, holdfast+" down")
	testkit.Must(b, disk.Age(b.Context()))
	run(b, holdfast+" up --detach --config "+dir+"/node.yaml && "+serves(holdfast))
	compare("the first")
	write(1)
	compare("one file has changed")
	compare("nothing has changed")
	opening, _ := usageOf(b, restic+" cat --no-lock config")
	fmt.Fprintf(&text, "\nEach start of restic took %.2f s of CPU to derive the repository's key.\n", opening.Seconds())

	testkit.Must(b, table.Finish(text.String()))
}

// usageOf runs a command. It returns the CPU time of all its processes, and the peak resident bytes of the largest.
func usageOf(b *testing.B, command string) (cpu time.Duration, memory int64) {
	b.Helper()
	cmd := exec.Command("sh", "-c", "exec "+command)
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%s: %v\n%s", command, err, out)
	}
	state := cmd.ProcessState
	return state.UserTime() + state.SystemTime(), int64(state.SysUsage().(*syscall.Rusage).Maxrss) << 10 //nolint:unconvert // int32 on arm
}
