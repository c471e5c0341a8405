package diskprobe

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWritableMount(t *testing.T) {
	// The host has its system on 8:1, and a disk with the directory /srv/db on 8:17.
	const host = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:17 / /srv rw - ext4 /dev/sdb1 rw\n"
	const rootFilesystem = "10 0 0:50 / / rw - overlay overlay rw\n"
	for name, test := range map[string]struct {
		mounts string
		inPod  bool
		want   bool
	}{
		"the directory":           {mounts: "11 10 8:17 /db /data rw - ext4 /dev/sdb1 rw\n", want: true},
		"a part of it":            {mounts: "11 10 8:17 /db/wal /data rw - ext4 /dev/sdb1 rw\n", want: true},
		"an excepted part":        {mounts: "11 10 8:17 /db/pool/volume /data rw - ext4 /dev/sdb1 rw\n"},
		"read-only":               {mounts: "11 10 8:17 /db /data ro - ext4 /dev/sdb1 rw\n", inPod: true},
		"a name that begins so":   {mounts: "11 10 8:17 /db2 /data rw - ext4 /dev/sdb1 rw\n", inPod: true},
		"the same on another one": {mounts: "11 10 8:1 /db /data rw - ext4 /dev/sda1 rw\n", inPod: true},
		"its parent in a pod":     {mounts: "11 10 8:17 / /data rw - ext4 /dev/sdb1 rw\n", inPod: true, want: true},
		"its parent in a sandbox": {mounts: "11 10 8:17 / /srv rw - ext4 /dev/sdb1 rw\n"},
		"the whole host": {
			mounts: "11 10 8:1 / /host rw - ext4 /dev/sda1 rw\n12 11 8:17 / /host/srv rw - ext4 /dev/sdb1 rw\n",
			inPod:  true,
		},
	} {
		own, err := parseMounts(host)
		if err != nil {
			t.Fatal(err)
		}
		container, err := parseMounts(rootFilesystem + test.mounts)
		if err != nil {
			t.Fatal(err)
		}
		dir := region{location{own.byPoint["/srv"].superblock, "/db"}, []string{"pool"}}
		if got := writableMount(dir, container, own, test.inPod); (got != nil) != test.want {
			t.Errorf("%s: got %+v, want a mount: %t", name, got, test.want)
		}
	}
}

func TestPodOfCgroup(t *testing.T) {
	const uid, static = "0f2c8a4e-1b3d-4c5e-8f7a-9b0c1d2e3f4a", "0f2c8a4e1b3d4c5e8f7a9b0c1d2e3f4a"
	for cgroups, want := range map[string]string{
		"0::/holdfast-0a1b2c/kubepods/besteffort/pod" + uid + "/abc\n":                                 uid,
		"1:name=systemd:/\n2:cpu:/kubepods/pod" + static + "/abc\n":                                    static,
		"0::/kubepods.slice/kubepods-pod0f2c8a4e_1b3d_4c5e_8f7a_9b0c1d2e3f4a.slice/cri-containerd-a\n": uid,
		"0::/machine.slice/libpod-" + static + static + ".scope\n":                                     "",
	} {
		if got := podOfCgroup(cgroups); got != want {
			t.Errorf("%q: got %q, want %q", cgroups, got, want)
		}
	}
}

func TestRecentContainers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cache ContainerCache
		cache.Recent()
		first := cache.last.Load()
		if cache.Recent(); cache.last.Load() != first {
			t.Error("the processes were searched again immediately")
		}
		time.Sleep(maxTableAge)
		if cache.Recent(); cache.last.Load() == first {
			t.Error("the processes were not searched again after a second")
		}
	})
}
