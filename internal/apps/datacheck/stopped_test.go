package datacheck

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

func TestStopRecordsNoDataInMemory(t *testing.T) {
	var stat unix.Statfs_t
	if err := unix.Statfs("/dev", &stat); err != nil || stat.Type != unix.TMPFS_MAGIC {
		t.Skip("/dev is not a memory filesystem")
	}
	n := newDataNode(t, runs("app", "app", "/a=host:disk", "/b=host:memory"))
	n.shell("rm -r memory; ln -s /dev memory")
	got := StopWithoutAPI().DataOf(t.Context(), n.applied...)
	if diff := cmp.Diff(got, []poddata.Location{poddata.HostPath(n.host + "/disk")}); diff != "" {
		t.Errorf("recorded data (-got +want):\n%s", diff)
	}
}

func TestAfterReboot(t *testing.T) {
	kept := []poddata.Location{poddata.HostPath("/srv/tmp"), poddata.HostPath("/tmpdata"), poddata.Claim("default", "tmp")}
	all := append([]poddata.Location{poddata.HostPath("/tmp"), poddata.HostPath("/tmp/transcode"), poddata.HostPath("/var/tmp/cache")}, kept...)
	if diff := cmp.Diff(AfterReboot(all), kept); diff != "" {
		t.Errorf("data after a reboot (-got +want):\n%s", diff)
	}
}

func TestTypoAfterTheFilesWereMoved(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("mkdir new; mv old/* new")
	found := n.check(History{Stopped: []poddata.Location{poddata.HostPath(n.host + "/old")}}, runs("app", "app", "/data=host:nwe"))
	if got, want := n.outcome(found), "and its former hostPath /HOST/old has been emptied"; !strings.Contains(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
	for _, remedy := range []string{string(found.Problems[0].Hint), string(found.WithoutCopy()[0].Hint)} {
		if strings.Contains(remedy, "undo") || strings.Contains(remedy, "stop") {
			t.Errorf("got %q, want neither an undo nor a copy", remedy)
		}
	}
}
