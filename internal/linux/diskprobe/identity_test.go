package diskprobe

import "testing"

func TestCompare(t *testing.T) {
	type change func(*Identity)
	with := func(id Identity, changes ...change) Identity {
		for _, change := range changes {
			change(&id)
		}
		return id
	}
	var (
		reboot change = func(id *Identity) { id.Boot = "second" }
		replug change = func(id *Identity) { id.Device, id.Superblock, id.Sequence = 9, 9, "9" }
		grow   change = func(id *Identity) { id.Size *= 2 }
		shared change = func(id *Identity) { id.SharedSerial = true }
		inRAM  change = func(id *Identity) { id.Volatile = true }

		copiedTable change = func(id *Identity) { id.SharedPartitionUUID = true }
		cloned      change = func(id *Identity) { id.SharedFilesystemUUID = true }
		alone       change = func(id *Identity) { id.SharedPartitionUUID, id.SharedFilesystemUUID = false, false }
	)
	serial := func(s string) change { return func(id *Identity) { id.Serial = s } }
	uuid := func(s string) change { return func(id *Identity) { id.FilesystemUUID = s } }
	at := func(s string) change { return func(id *Identity) { id.Address = s } }
	partition := func(start, uuid string) change {
		return func(id *Identity) { id.Start, id.PartitionUUID = start, uuid }
	}

	bare := Identity{Kind: Block, Size: 100, Boot: "first", Device: 1, Sequence: "1"}
	disk := with(bare, serial("A"))
	fuse := Identity{Kind: Filesystem, Size: 100, Boot: "first", Superblock: 1, FSType: "fuse", Root: "/"}
	mounted := with(fuse, serial("A"), uuid("u"), func(id *Identity) { id.FSType, id.FSID = "ext4", "f" })
	for _, tc := range []struct {
		name     string
		recorded Identity
		changes  []change
		want     Match
	}{
		{"nothing recorded", Identity{}, nil, Unknown},
		{"grown", bare, []change{grow}, Same},
		{"wiped", with(bare, uuid("u")), []change{uuid("")}, Same},
		{"formatted again", with(disk, uuid("u")), []change{reboot, uuid("v")}, Same},
		{"renamed", disk, []change{replug}, Same},
		{"renamed by a reboot", disk, []change{reboot, replug}, Same},
		{"replaced under the same name", disk, []change{reboot, serial("B")}, Different},
		{"replaced by a clone", with(disk, uuid("u")), []change{replug, serial("B")}, Unknown},
		{"no serial, same number after a reboot", bare, []change{reboot}, Unknown},
		{"no serial, same filesystem after a reboot", with(bare, uuid("u")), []change{reboot, replug}, Same},
		{"no serial, same partition after a reboot", with(bare, partition("8", "p")), []change{reboot, replug}, Same},
		{"no serial, perhaps a clone", with(bare, uuid("u")), []change{replug}, Unknown},
		{"no serial, same address", with(bare, at("a")), []change{reboot}, Unknown},
		{"no serial, another address", with(bare, at("a")), []change{reboot, at("b")}, Unknown},
		{"no serial, same address and filesystem", with(bare, at("a"), uuid("u")), []change{replug}, Same},
		{"one of two with one serial", disk, []change{replug, shared}, Unknown},
		{"a twin was plugged in", disk, []change{shared}, Same},
		{"copied table", with(bare, partition("8", "p"), at("a"), copiedTable), []change{reboot}, Unknown},
		{"table copied since", with(bare, partition("8", "p")), []change{reboot, copiedTable}, Unknown},
		{"copied table, one disk left", with(bare, partition("8", "p"), copiedTable), []change{reboot, alone}, Unknown},
		{"copied table, still attached", with(bare, partition("8", "p")), []change{copiedTable}, Same},
		{"copied table, own filesystem", with(bare, partition("8", "p"), uuid("u"), copiedTable), []change{reboot, replug}, Same},
		{"cloned filesystem", with(bare, uuid("u"), at("a"), cloned), []change{reboot}, Unknown},
		{"cloned filesystem, own table", with(bare, partition("8", "p"), uuid("u"), cloned), []change{reboot, replug}, Same},
		{"another partition", with(disk, partition("8", "")), []change{partition("16", "")}, Different},
		{"partitioned again", with(disk, partition("8", "p")), []change{partition("8", "q")}, Different},
		{"a partition of it", disk, []change{partition("8", "p")}, Different},
		{"zram after a reboot", with(bare, inRAM), []change{reboot}, Different},
		{"mount in place of a device", disk, []change{func(id *Identity) { *id = mounted }}, Different},
		{"mount after a reboot", mounted, []change{reboot, replug, grow}, Same},
		{"mount under an older kernel", mounted, []change{reboot, uuid("")}, Same},
		{"mount formatted again", mounted, []change{uuid("v")}, Different},
		{"mount of a clone", mounted, []change{replug, serial("B")}, Unknown},
		{"mount without serial after a reboot", with(mounted, serial("")), []change{reboot, replug}, Same},
		{"mount of one of two clones", with(mounted, serial(""), cloned), []change{reboot}, Unknown},
		{"mount whose clone was plugged in", with(mounted, serial(""), func(id *Identity) { id.Sequence = "1" }), []change{cloned}, Same},
		{"mount of btrfs on two devices", with(mounted, serial(""), cloned, func(id *Identity) { id.FSType = "btrfs" }), []change{reboot}, Same},
		{"mount of another directory", mounted, []change{func(id *Identity) { id.Root = "/a" }}, Different},
		{"mount without UUID", fuse, nil, Same},
		{"mount without UUID after a reboot", fuse, []change{reboot}, Unknown},
		{"tmpfs without UUID after a reboot", with(fuse, inRAM), []change{reboot}, Different},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := tc.recorded.Compare(with(tc.recorded, tc.changes...)); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestInPlace(t *testing.T) {
	recorded := Identity{Kind: Block, Size: 100, Boot: "first", Address: "a", HasData: true}
	for name, test := range map[string]struct {
		change func(*Identity)
		want   bool
	}{
		"unchanged":             {func(*Identity) {}, true},
		"grown":                 {func(id *Identity) { id.Size++ }, true},
		"formatted":             {func(id *Identity) { id.FilesystemUUID = "u" }, true},
		"given a serial number": {func(id *Identity) { id.Serial, id.HasData = "A", false }, true},
		"at another address":    {func(id *Identity) { id.Address = "b" }, false},
		"smaller":               {func(id *Identity) { id.Size-- }, false},
		"blank":                 {func(id *Identity) { id.HasData = false }, false},
		"a partition":           {func(id *Identity) { id.Start = "8" }, false},
	} {
		now := recorded
		now.Boot = "second"
		test.change(&now)
		if got := recorded.InPlace(now); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestMayBeOn(t *testing.T) {
	disk := Identity{Kind: Block, Serial: "A", FilesystemUUID: "u"}
	for name, test := range map[string]struct {
		recorded, other Identity
		want            bool
	}{
		"a disk without a serial number": {disk, Identity{Kind: Block}, true},
		"another serial number":          {disk, Identity{Kind: Block, Serial: "B"}, false},
		"a mount of its filesystem":      {disk, Identity{Kind: Filesystem, FilesystemUUID: "u"}, true},
		"a mount of another filesystem":  {disk, Identity{Kind: Filesystem, FilesystemUUID: "v"}, false},
		"the disk of a partition":        {Identity{Kind: Block, Serial: "A", Start: "8"}, disk, true},
		"a partition of another disk":    {Identity{Kind: Block, Serial: "B", Start: "8"}, disk, false},
	} {
		if got := test.recorded.MayBeOn(test.other); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func FuzzParseIdentity(f *testing.F) {
	f.Add(Identity{Kind: Block, Size: 1, Device: 1 << 60, Serial: `a"b`}.String(), `{"kind":"Filesystem","root":"/","later":1}`)
	f.Add(`{}`, `{"kind":"Block"`)
	f.Fuzz(func(t *testing.T, first, second string) {
		a, errA := ParseIdentity(first)
		b, errB := ParseIdentity(second)
		if errA != nil || errB != nil {
			if a.Compare(b) != Unknown {
				t.Error("an unreadable identity proves something")
			}
			return
		}
		if again, err := ParseIdentity(a.String()); again != a || err != nil {
			t.Errorf("round trip: got %v, %v, want %v", again, err, a)
		}
		if a.Overlaps(b) != b.Overlaps(a) {
			t.Errorf("Overlaps depends on the order of %v and %v", a, b)
		}
	})
}
