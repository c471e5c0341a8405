package heapkeeper

import (
	"slices"
	"testing"
)

const smaps = `00400000-00500000 r-xp 00000000 fe:00 77    /usr/bin/holdfast (deleted)
Anonymous:             0 kB
Swap:                  0 kB
VmFlags: rd ex mr mw me
00500000-00600000 r--p 00100000 fe:00 77    /usr/bin/holdfast (deleted)
Anonymous:             0 kB
00600000-00610000 r--p 00200000 fe:00 77    /usr/bin/holdfast (deleted)
Anonymous:             8 kB
00610000-00620000 r--p 00210000 fe:00 77    /usr/bin/holdfast (deleted)
Swap:                  4 kB
00620000-00630000 rw-p 00220000 fe:00 77    /usr/bin/holdfast (deleted)
Anonymous:             0 kB
00700000-00800000 r--p 00000000 fe:00 78    /var/lib/other
00800000-00900000 r-xp 00000000 00:00 0
`

func TestProgramAt(t *testing.T) {
	for code, want := range map[uint64]program{
		0x400010: {{0x400000, 0x500000}, {0x500000, 0x600000}},
		0x800010: nil, // anonymous
		0x900000: nil, // not mapped
	} {
		if got := programAt(parseMappings(smaps), code); !slices.Equal(got, want) {
			t.Errorf("with code at %x: got %x, want %x", code, got, want)
		}
	}
}

func TestReleaseProgram(t *testing.T) {
	before := residentFileBytes()
	if err := releaseProgram(); err != nil {
		t.Fatal(err)
	}
	if after := residentFileBytes(); after >= before {
		t.Errorf("%d bytes of files are resident, and %d were before", after, before)
	}
}

func FuzzParseMappings(f *testing.F) {
	f.Add(smaps, uint64(0x400010))
	f.Fuzz(func(t *testing.T, text string, code uint64) {
		for _, r := range programAt(parseMappings(text), code) {
			if r.end < r.start {
				t.Errorf("the region %x ends before it starts", r)
			}
		}
	})
}
