package cgroupfs

import (
	"os"
	"path/filepath"
	"testing"
)

// withHost gives a Tree two processes, and a disk with a logical volume, a loop device and zram.
func withHost(t *testing.T, tree *Tree) *Tree {
	t.Helper()
	tree.proc = t.TempDir()
	tree.blockDevices = t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, pid := range []string{"7", "8"} {
		must(os.Mkdir(filepath.Join(tree.proc, pid), 0o700))
		must(os.WriteFile(filepath.Join(tree.proc, pid, "io"), []byte("rchar: 99\nread_bytes: 10\nwrite_bytes: 20\ncancelled_write_bytes: 5\n"), 0o600))
	}
	devices := t.TempDir()
	for number, name := range map[string]string{"8:0": "sda", "253:0": "dm-0", "7:0": "loop0", "252:0": "zram0"} {
		must(os.MkdirAll(filepath.Join(devices, name, "slaves"), 0o700))
		must(os.Symlink(filepath.Join(devices, name), filepath.Join(tree.blockDevices, number)))
	}
	must(os.Mkdir(filepath.Join(devices, "dm-0", "slaves", "sda2"), 0o700))
	return tree
}

func TestDiskIO(t *testing.T) {
	const stacked = "253:0 rbytes=1 wbytes=2\n8:0 rbytes=1 wbytes=2\n7:0 rbytes=1 wbytes=2\n252:0 rbytes=9 wbytes=9\n"
	for name, test := range map[string]struct {
		unified       bool
		files         map[string]string
		pids          []int
		read, written Value
	}{
		"stacked devices count once":   {true, map[string]string{"/g/io.stat": stacked}, []int{7}, known(1), known(2)},
		"a removed disk still counts":  {true, map[string]string{"/g/io.stat": "8:16 rbytes=3 wbytes=4\n"}, nil, known(3), known(4)},
		"no I/O yet":                   {true, map[string]string{"/g/io.stat": ""}, []int{7}, known(0), known(0)},
		"v2 without the io controller": {true, nil, []int{7}, known(10), known(20)},
		"v1, with an exited process":   {false, nil, []int{7, 9, 8}, known(20), known(40)},
		"v1 without processes":         {false, nil, nil, Value{}, Value{}},
	} {
		t.Run(name, func(t *testing.T) {
			tree := withHost(t, fake(t, test.unified, []string{""}, test.files))
			if read, written := tree.DiskIO("/g", test.pids); read != test.read || written != test.written {
				t.Errorf("got %v and %v, want %v and %v", read, written, test.read, test.written)
			}
		})
	}
}

func TestThrottling(t *testing.T) {
	const stat = "nr_periods 10\nnr_throttled 4\n"
	for _, tree := range []*Tree{
		fake(t, false, []string{"cpu"}, map[string]string{"cpu/g/cpu.stat": stat}),
		fake(t, true, []string{""}, map[string]string{"/g/cpu.stat": "usage_usec 1\n" + stat}),
	} {
		if periods, throttled := tree.Throttling("/g"); periods != known(10) || throttled != known(4) {
			t.Errorf("v2 %v: got %v and %v", tree.V2(), periods, throttled)
		}
		if periods, throttled := tree.Throttling("/removed"); periods.Known || throttled.Known {
			t.Errorf("v2 %v: a removed cgroup has %v and %v", tree.V2(), periods, throttled)
		}
	}
}
