package datacheck

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// stoppedWith returns the table of an application that had data at some locations.
func stoppedWith(locations ...poddata.Location) datastate.Table {
	table := datastate.Table{}
	for _, l := range locations {
		table[l] = datastate.Entry{State: datastate.Stopped}
	}
	return table
}

func TestStopRecordsNoDataInMemory(t *testing.T) {
	var stat unix.Statfs_t
	testkit.Must(t, unix.Statfs("/dev", &stat))
	if stat.Type != unix.TMPFS_MAGIC {
		testenv.Lack(t, "devtmpfs", errors.New("/dev is not a memory filesystem"))
	}
	n := newDataNode(t, runs("app", "app", "/a=host:disk", "/b=host:memory"))
	n.shell("rm -r memory; ln -s /dev memory")
	got := slices.Sorted(maps.Keys(StopWithoutAPI().DataOf(t.Context(), n.applied...)))
	if diff := cmp.Diff(got, []poddata.Location{poddata.HostPath(n.host + "/disk")}); diff != "" {
		t.Errorf("recorded data (-got +want):\n%s", diff)
	}
}

func TestAfterReboot(t *testing.T) {
	kept := []poddata.Location{poddata.HostPath("/srv/tmp"), poddata.HostPath("/tmpdata"), poddata.Claim("default", "tmp")}
	all := append([]poddata.Location{poddata.HostPath("/tmp"), poddata.HostPath("/tmp/transcode"), poddata.HostPath("/var/tmp/cache")}, kept...)
	if diff := cmp.Diff(slices.DeleteFunc(all, IsTemporary), kept); diff != "" {
		t.Errorf("data after a reboot (-got +want):\n%s", diff)
	}
}

func TestTypoAfterTheFilesWereMoved(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("mkdir new; mv old/* new")
	found := n.check(History{Table: stoppedWith(poddata.HostPath(n.host + "/old"))}, runs("app", "app", "/data=host:nwe"))
	if got, want := n.outcome(found), "and its former hostPath /HOST/old has been emptied"; !strings.Contains(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
	for _, remedy := range []string{string(found.Problems[0].Hint), string(found.WithoutCopy()[0].Hint)} {
		if strings.Contains(remedy, "undo") || strings.Contains(remedy, "stop") {
			t.Errorf("got %q, want neither an undo nor a copy", remedy)
		}
	}
}

// 0.10.0 recorded the standard paths, which "holdfast down" removes itself.
func TestOnlyDataCanBeGone(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.checker.RootDir = n.host + "/node"
	data := poddata.HostPath(n.host + "/absent")
	recorded := []poddata.Location{poddata.HostPath("/var/lib/kubelet/plugins/absent"), poddata.HostPath(n.host + "/node/kubelet/plugins"), data}
	gone, err := n.checker.Gone(t.Context(), stoppedWith(recorded...))
	if want := []datastate.Gone{{Data: data}}; err != nil || !cmp.Equal(gone, want) {
		t.Errorf("got the gone data %v (%v), want %v", gone, err, want)
	}
}

// An agent that is stopping may still act on the result of a search or a check.
func TestCancelledCheckHasNoResult(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("mv old elsewhere")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if gone, err := n.checker.Gone(ctx, stoppedWith(poddata.HostPath(n.host+"/old"))); !errors.Is(err, context.Canceled) {
		t.Errorf("the search: got %v and the error %v", gone, err)
	}
	edit := rollout.Edit{Before: n.applied, After: n.parse(runs("app", "app", "/data=host:typo"))}
	if found, err := n.checker.Check(ctx, edit, History{}); !errors.Is(err, context.Canceled) {
		t.Errorf("the check: got %q and the error %v", n.outcome(found), err)
	}
}
