package archive

import (
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	start    = 1_800_057_600 // midnight
	interval = 300
	day      = 24 * 3600
)

// frame returns the usage of as many workloads, and claims, as there are pods.
func frame(at int64, pods int) Frame {
	f := Frame{Start: at}
	b := Bucket{interval, float32(at % 1000), 2000}
	for i := range pods {
		f.Entries = append(f.Entries,
			Entry{Key{"StatefulSet", "a-long-namespace", fmt.Sprint("a-long-name-of-a-workload-", i)}, Buckets{CPU: b, Memory: b, Read: {Seconds: interval}, Written: b}},
			Entry{Key{"claim", "a-long-namespace", fmt.Sprint("data-a-long-name-of-a-workload-", i)}, Buckets{Used: b}})
	}
	return f
}

func fill(t *testing.T, d *Dir, until int64, pods int) {
	t.Helper()
	f := frame(0, pods)
	for f.Start = start; f.Start < until; f.Start += interval {
		if err := d.Append(f); err != nil {
			t.Fatal(err)
		}
	}
}

func size(t *testing.T, d *Dir) (total int64) {
	t.Helper()
	days, err := d.days()
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range days {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		total += info.Size()
	}
	return total
}

func count(t *testing.T, d *Dir, from int64) (frames int) {
	t.Helper()
	if err := d.Scan(from, func(Frame) { frames++ }); err != nil {
		t.Fatal(err)
	}
	return frames
}

func TestLimits(t *testing.T) {
	const end = start + 10*day
	d := New(t.TempDir())
	fill(t, d, end, 100)
	total, frames := size(t, d), count(t, d, 0)
	t.Logf("100 pods: %d KiB, and %d bytes a minute", total>>10, total/int64(frames)/5)
	if week := count(t, d, end-7*day); week != 7*day/interval || frames != maxDays*day/interval {
		t.Errorf("%d frames of the last week and %d in all, want a whole week and one more day", week, frames)
	}
	if perMinute := total / int64(frames) / 5; total > 17<<20 || perMinute > 2<<10 {
		t.Errorf("%d bytes, and %d a minute", total, perMinute)
	}

	d = New(t.TempDir())
	fill(t, d, start+3*day, 500)
	if total := size(t, d); total > maxBytes || count(t, d, start+2*day) != day/interval {
		t.Errorf("500 pods: %d bytes, want the newest days within the limit", total)
	}
}

func TestDamageLosesOnlyItsFrames(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 50 {
		d := New(t.TempDir())
		fill(t, d, start+20*interval, 2)
		data, err := os.ReadFile(d.day)
		if err != nil {
			t.Fatal(err)
		}
		data[random.IntN(len(data))] ^= 0xff
		if err := os.WriteFile(d.day, data[:len(data)-random.IntN(50)], 0o600); err != nil { // and a torn write
			t.Fatal(err)
		}
		d, last := New(d.path), frame(start+20*interval, 2)
		if err := d.Append(last); err != nil {
			t.Fatal(err)
		}
		var got []Entry
		if err := d.Scan(0, func(f Frame) { got = slices.Clone(f.Entries) }); err != nil || !slices.Equal(got, last.Entries) {
			t.Fatalf("the frame after the damage: got %v, %v", got, err)
		}
		if frames := count(t, d, 0); frames < 19 {
			t.Fatalf("%d of 21 frames are left after damage to two", frames)
		}
	}
}

// released is a frame of two workloads as release 0.3.0 encoded it.
const released = "48465501420000005ec58e0600b34a6b000000004cb6a2f6c6fc44548108004a6f62006e7300612c010000803f0000004065bba2f6c6ff44548208004a6f62006e7300622c010000803f00000040"

func TestExtensions(t *testing.T) {
	b := Bucket{interval, 1, 2}
	plain := Frame{Start: start, Entries: []Entry{{Key{"Job", "ns", "a"}, Buckets{CPU: b}}, {Key{"Job", "ns", "b"}, Buckets{Memory: b}}}}
	if got := hex.EncodeToString(new(encoder).append(nil, plain)); got != released {
		t.Errorf("a frame without extensions has changed: %s", got)
	}

	extended := Frame{Start: start, Entries: slices.Clone(plain.Entries)}
	extended.Entries[0].Buckets[Read] = Bucket{Seconds: 60}
	extended.Entries[0].Buckets[Throttled] = b
	data := new(encoder).append(nil, extended)
	var got []Entry
	collect := func(f Frame) { got = slices.Clone(f.Entries) }
	new(decoder).decode(data, collect)
	if !slices.Equal(got, extended.Entries) {
		t.Errorf("got %v, want %v", got, extended.Entries)
	}

	// Release 0.3.0 ignores the flag, so it reads the frame as if the flag were not set.
	flags := headerSize + 8 + entryHeaderSize + 2 + len("Job ns a") + bucketSize + entryHeaderSize - 1
	data[flags] &^= isExtension
	order.PutUint32(data[len(magic)+4:], crc32.ChecksumIEEE(data[headerSize:]))
	new(decoder).decode(data, collect)
	if !slices.Equal(got, plain.Entries) {
		t.Errorf("an older reader gets %v, want %v", got, plain.Entries)
	}
}

// FuzzDecode gives the payload a valid checksum, which damage would not.
func FuzzDecode(f *testing.F) {
	f.Add(new(encoder).append(nil, frame(start, 2))[headerSize:])
	f.Fuzz(func(t *testing.T, payload []byte) {
		data := order.AppendUint32(order.AppendUint32([]byte(magic), uint32(len(payload))), crc32.ChecksumIEEE(payload))
		new(decoder).decode(append(data, payload...), func(frame Frame) {
			if len(frame.Entries) > len(payload)/9 {
				t.Errorf("%d entries in %d bytes", len(frame.Entries), len(payload))
			}
		})
	})
}
