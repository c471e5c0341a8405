package hoststats

import (
	"os"
	"testing"
)

const (
	swapsHeader = "Filename Type Size Used Priority\n"
	zramSwap    = swapsHeader + "/dev/zram0 partition 1048576 229376 100\n" // 800 MiB are free
	arcstats    = "9 1 0x01 147 39984 1 2\nname type data\nc 4 2147483648\nc_min 4 134217728\nsize 4 1073741824\nl2_size 4 7\n"
)

func TestKernelEstimate(t *testing.T) {
	const total = 4000 // like all amounts here, in MiB
	for name, tc := range map[string]struct {
		memAvailable, swapFree, anon int64
		swapCached, unswappable      int64
		lxcfs                        bool
		swaps, mmStat, arcstats      string
		want                         uint64
	}{
		"the kernel holds the rest":  {anon: 3800},
		"page cache":                 {memAvailable: 3000, anon: 500, want: 3000},
		"swap file":                  {memAvailable: 20, swapFree: 800, anon: 3700, swaps: swapsHeader + "/zram.img file 819200 0 -2", want: 820},
		"little to swap out":         {memAvailable: 20, swapFree: 800, anon: 30, want: 50},
		"containers may not swap":    {memAvailable: 20, swapFree: 800, anon: 3700, unswappable: 3600, want: 120},
		"readings that disagree":     {memAvailable: 20, swapFree: 800, anon: 3700, unswappable: 3800, want: 20},
		"swap is full":               {memAvailable: 60, swapCached: 200, anon: 3500, want: 60},
		"new zram":                   {swapFree: 800, anon: 3700, swaps: zramSwap, mmStat: "4096 60 20480", want: 400},
		"zram at 4:1":                {swapFree: 800, anon: 3700, swaps: zramSwap, mmStat: "200000000 1 50000000 0", want: 600},
		"incompressible data":        {swapFree: 800, anon: 3700, swaps: zramSwap, mmStat: "200000000 1 210000000 0"},
		"zram and a disk":            {swapFree: 900, anon: 3700, swaps: zramSwap + "/dev/sda2 partition 102400 0 -2", want: 500},
		"ZFS":                        {memAvailable: 20, anon: 2700, arcstats: arcstats, want: 916},
		"ZFS below its minimum":      {memAvailable: 20, arcstats: "c_min 4 134217728\nsize 4 1024", want: 20},
		"ZFS below an LXC container": {memAvailable: 20, anon: 2700, arcstats: arcstats, lxcfs: true, want: 20},
		"at most the capacity":       {memAvailable: 3500, arcstats: arcstats, want: total},
	} {
		t.Run(name, func(t *testing.T) {
			h := fakeHost(t, map[string]string{"proc/swaps": tc.swaps, "sys/block/zram0/mm_stat": tc.mmStat, "proc/spl/kstat/zfs/arcstats": tc.arcstats})
			h.Unswappable = func() int64 { return tc.unswappable << 20 }
			if tc.lxcfs { // Like a mount, the link leads to another filesystem.
				if err := os.Symlink("/proc/meminfo", h.root+"/proc/meminfo"); err != nil {
					t.Fatal(err)
				}
			}
			meminfo := map[string]int64{
				"MemTotal": total << 20, "MemAvailable": tc.memAvailable << 20, "SwapFree": tc.swapFree << 20,
				"AnonPages": tc.anon << 20, "Inactive(anon)": tc.anon << 20, "SwapCached": tc.swapCached << 20,
			}
			if got, want := int64(*h.memoryOf(meminfoOf(t, meminfo)).AvailableBytes>>20), total-tc.anon-tc.swapCached; got != want {
				t.Errorf("by upstream's definition %d MiB are available, want %d", got, want)
			}

			h.MemoryModel = KernelEstimate
			memory := h.memoryOf(meminfoOf(t, meminfo))
			if got, used := *memory.AvailableBytes>>20, *memory.WorkingSetBytes>>20; got != tc.want || got+used != total {
				t.Errorf("%d MiB are available and %d used, want %d and the rest", got, used, tc.want)
			}
		})
	}
}

// TestMemoryModels reads a host whose kernel holds 300 MiB, and whose pods have read 500 MiB of files twice.
func TestMemoryModels(t *testing.T) {
	meminfo := map[string]int64{
		"MemTotal": 4000 << 20, "MemAvailable": 550 << 20, "AnonPages": 3000 << 20, "Shmem": 100 << 20,
		"Cached": 650 << 20, "Active(file)": 500 << 20, "Inactive(file)": 50 << 20,
	}
	for model, want := range map[MemoryModel]uint64{Upstream: 400, KernelEstimate: 550} {
		h := fakeHost(t, nil)
		h.MemoryModel = model
		memory := h.memoryOf(meminfoOf(t, meminfo))
		if got, used := *memory.AvailableBytes>>20, *memory.WorkingSetBytes>>20; got != want || got+used != 4000 {
			t.Errorf("model %d: %d MiB are available and %d used, want %d and the rest", model, got, used, want)
		}
	}
}

func FuzzReclaimableMemory(f *testing.F) {
	f.Add(zramSwap)
	f.Add(arcstats)
	f.Add("200000000 1 50000000 0")
	f.Fuzz(func(t *testing.T, text string) {
		for device, free := range freeZram(text) {
			if free < 0 {
				t.Errorf("%s has %d bytes free", device, free)
			}
		}
		if cost := zramCost(text); cost < 0 || cost > 1 {
			t.Errorf("zram's cost is %v", cost)
		}
		if arc := shrinkableARC(text); arc < 0 {
			t.Errorf("the ARC can shrink by %d bytes", arc)
		}
	})
}
