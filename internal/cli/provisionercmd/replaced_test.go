package provisionercmd

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestReplacedRows(t *testing.T) {
	rows := replacedRows([]claimdata.Replaced{
		{Name: "mounted", Claim: "/mnt/disk", Dir: "/mnt/disk/.holdfast-trash/mounted", CanBeUndone: true},
		{Name: "unmounted", Claim: "shop/db", Device: "/dev/sdb"},
		{Name: "wiped", Claim: "shop/deleted", Device: "/dev/sdb"},
	}, []DiskRow{{Device: "/dev/sdb", Status: lifecycle.Status{Claim: "shop/db"}}}, shellword.Command("holdfast"), time.Now())
	if len(rows) != 2 {
		t.Fatalf("got %+v, want no row for the disk that has left its claim", rows)
	}
	for i, suffix := range []string{`"holdfast restore --undo --claim /mnt/disk" undoes its last restore`, "on /dev/sdb, which is not mounted"} {
		if got := rows[i].Explain(); !strings.HasSuffix(got, suffix) {
			t.Errorf("%s: got %q, want it to end with %q", rows[i].Name, got, suffix)
		}
	}
}
