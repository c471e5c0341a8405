package provisioner

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	wipeMiB    = flag.Int64("wipe-mib", 2048, "the size of the device that is wiped, in MiB")
	wipeRounds = flag.Int("wipe-rounds", 5, "how often each wipe is timed")
	wipeDir    = flag.String("wipe-dir", "", "the directory for the backing file of the loop device; default: a temporary one")
)

// BenchmarkWipe times the default wipe beside blkdiscard -z and dd on loop devices that are full of
// data. The wipers take turns, so that a change of load affects all of them.
func BenchmarkWipe(b *testing.B) {
	testenv.Need(b, "root", "loop", "blkdiscard", "dd")
	head, err := page.Head("wipe", fmt.Sprintf("Loop devices of %d MiB; median of %d", *wipeMiB, *wipeRounds))
	testkit.Must(b, err)
	builtIn := func(spec cleaner.Spec) func(string) {
		return func(path string) {
			inv := diskprobe.New()
			_, err := cleaner.New(cleaner.Config{Inventory: inv}).Clean(b.Context(), cleaner.Request{
				Path: path, Identity: inv.Inspect(b.Context(), path).Identity, Spec: spec,
			})
			testkit.Must(b, err)
		}
	}
	wipers := []struct {
		name string
		wipe func(path string)
	}{
		{"Holdfast, default", builtIn(cleaner.Spec{})},
		{"`blkdiscard -z`, `sync`", func(path string) {
			disktest.Run(b, "blkdiscard", "--zeroout", "--force", path)
			disktest.Run(b, "sync", path)
		}},
		{"`dd bs=4M oflag=direct conv=fsync`", func(path string) {
			disktest.Run(b, "dd", "if=/dev/zero", "of="+path, "bs=4M", "oflag=direct", "conv=fsync", "iflag=count_bytes", fmt.Sprint("count=", *wipeMiB<<20))
		}},
		{"Holdfast, `readBack: true`", builtIn(cleaner.Spec{ReadBack: true})},
		{"Holdfast, `method: zero` (reads back)", builtIn(cleaner.Spec{Method: cleaner.Zero})},
	}

	onDisk, ramfs := *wipeDir, b.TempDir()
	if onDisk == "" {
		onDisk = b.TempDir()
	}
	disktest.Mount(b, "none", ramfs, "ramfs") // which cannot zero a range, so the kernel writes zeros
	devices := []*disktest.Device{disktest.LoopIn(b, onDisk, *wipeMiB<<20), disktest.LoopIn(b, ramfs, *wipeMiB<<20)}
	times := make([][2][]time.Duration, len(wipers))
	for range *wipeRounds {
		for d, device := range devices {
			for w, wiper := range wipers {
				fill(b, device.Path)
				start := time.Now()
				wiper.wipe(device.Path)
				times[w][d] = append(times[w][d], time.Since(start))
			}
		}
	}

	var text strings.Builder
	text.WriteString(head + "| | device that offloads zeroing | device that does not |\n|---|---|---|\n")
	for w, wiper := range wipers {
		fmt.Fprintf(&text, "| %s | %s | %s |\n", wiper.name, median(times[w][0]), median(times[w][1]))
	}
	fmt.Print(text.String())
}

// fill durably overwrites a device with data.
func fill(b *testing.B, path string) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	testkit.Must(b, err)
	defer file.Close()
	data := slices.Repeat([]byte{1}, 1<<20)
	for range *wipeMiB {
		_, err := file.Write(data)
		testkit.Must(b, err)
	}
	testkit.Must(b, file.Sync())
}

func median(samples podlife.Series) string {
	return fmt.Sprintf("%.0f ms", 1000*samples.Quantile(0.5).Seconds())
}
