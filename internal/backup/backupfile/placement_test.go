package backupfile

import (
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCompare(t *testing.T) {
	db := claimdata.Volume{Claim: "shop/db", ClaimUID: "1", Bytes: 100, Mount: "/srv", Filesystem: "ext4 1"}
	for name, test := range map[string]struct {
		change func(*successor)
		want   verdict
	}{
		"nothing has changed":     {func(*successor) {}, replace},
		"the data has shrunk":     {func(s *successor) { s.Volumes[0].Bytes = 1 }, replace},
		"its mount has moved":     {func(s *successor) { s.Volumes[0].Mount = "/mnt/big" }, replace},
		"the claim is unreadable": {func(s *successor) { s.Volumes = nil }, writeBeside},
		"the claim was deleted with intact data": {func(s *successor) {
			s.Volumes = nil
			s.objects.Claims = nil
		}, replace},
		"the claim was deleted, and its data may have been lost before": {func(s *successor) {
			s.Volumes = nil
			s.objects.Claims = nil
			s.hasIntactCopy = func(*claimdata.Volume) bool { return false }
		}, renameFormer},
		"a restore is unfinished": {func(s *successor) { s.restoreUnfinished = true }, writeBeside},
		"the claim is excluded": {func(s *successor) {
			s.Volumes = nil
			s.claims.Except = []string{db.Claim}
		}, replace},
		"only another claim is selected": {func(s *successor) {
			s.Volumes = nil
			s.claims.Only = []string{"shop/media"}
		}, renameFormer},
		"a disk is now mounted inside it": {func(s *successor) {
			s.Omitted = []claimdata.Omission{{Claim: db.Claim, Path: "/srv/db/wal", Reason: "it is another mount", IsMount: true}}
		}, renameFormer},
		"a backup is now inside it": {func(s *successor) {
			s.Omitted = []claimdata.Omission{{Claim: db.Claim, Path: "/srv/db/node.tar.zst", Reason: "it is a backup"}}
		}, replace},
		"it is excluded because its disk has died": {func(s *successor) {
			s.Volumes = nil
			s.claims.Except = []string{db.Claim}
			s.unreadable = []string{db.Claim}
		}, renameFormer},
		"without volumes, after the claim was deleted": {func(s *successor) {
			s.Volumes = nil
			s.objects.Claims = nil
			s.withVolumes = false
		}, writeBeside},
		"a blank node": {func(s *successor) {
			s.Volumes = nil
			s.objects.Claims = nil
			s.StoreUID = "another"
		}, writeBeside},
		"a restore has removed the claim": {func(s *successor) {
			s.Volumes = nil
			s.objects.Claims = nil
			s.StoreRestored = "2027-01-02T15:04:05Z"
		}, renameFormer},
		"a copy of the node":          {func(s *successor) { s.ID = "copy" }, renameFormer},
		"the claim was created again": {func(s *successor) { s.Volumes[0].ClaimUID = "2" }, renameFormer},
		"the volume is empty":         {func(s *successor) { s.Volumes[0].Bytes = 0 }, renameFormer},
		"its disk is gone":            {func(s *successor) { s.Volumes[0].Filesystem = "" }, renameFormer},
		"its directory is a new one":  {func(s *successor) { s.Volumes[0].Created = backuptest.Created }, renameFormer},
		"its disk was replaced":       {func(s *successor) { s.Volumes[0].Filesystem = "ext4 2" }, renameFormer},
		"the store was emptied":       {func(s *successor) { s.StoreUID = "another" }, renameFormer},
	} {
		former := archive.Index{StoreUID: "store", Volumes: []*claimdata.Volume{&db}}
		next := successor{
			Index:         archive.Index{StoreUID: "store", Volumes: []*claimdata.Volume{new(db)}},
			withVolumes:   true,
			hasIntactCopy: func(*claimdata.Volume) bool { return true },
			objects:       claimdata.Objects{Claims: []*corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}}}},
		}
		test.change(&next)
		if got, why := compare(former, next); got != test.want || (why == "") != (got == replace) {
			t.Errorf("%s: got verdict %d because %q, want %d", name, got, why, test.want)
		}
	}
}

func TestBackupWithoutMountsIsRetainedOnce(t *testing.T) {
	former := archive.Index{Volumes: []*claimdata.Volume{{Claim: "shop/db", Kind: claimdata.Path, Bytes: 100}}}
	next := archive.Index{Volumes: []*claimdata.Volume{{Claim: "shop/db", Kind: claimdata.Path, Bytes: 1, ClaimUID: "1"}}}
	first, _ := compare(former, successor{Index: next, withVolumes: true})
	second, _ := compare(next, successor{Index: next, withVolumes: true})
	if first != renameFormer || second != replace {
		t.Errorf("got the verdicts %d and %d", first, second)
	}
}

func TestPlace(t *testing.T) {
	const name, dated = "node.tar.zst", "node-20270102T150405Z.tar.zst"
	withClaim := archive.Index{Version: archive.VolumesVersion, Created: backuptest.Created, Volumes: []*claimdata.Volume{{Claim: "shop/db"}}}
	for title, test := range map[string]struct {
		former    []byte
		newName   string
		retainsAs string
	}{
		"no file":            {nil, name, ""},
		"no backup":          {[]byte("garbage"), name, ""},
		"a backup with data": {backuptest.Archive(t, withClaim, nil), dated, name},
		"of a newer release": {backuptest.Archive(t, archive.Index{Version: archive.VolumesVersion + 1}, nil), name, dated},
	} {
		t.Run(title, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, name)
			if test.former != nil {
				testkit.Must(t, os.WriteFile(path, test.former, 0o600))
				testkit.Must(t, os.Chtimes(path, backuptest.Created, backuptest.Created))
			}
			temp, err := tempfile.New(dir, tempfile.Reserve{})
			testkit.Must(t, err)
			_, err = temp.WriteString("new")
			testkit.Must(t, err)
			_, err = place(temp, path, successor{Index: archive.Index{Created: backuptest.Created}}, "")
			testkit.Must(t, err)
			testkit.Must(t, temp.Remove())

			got := backuptest.ReadTree(t, dir)
			if got[test.newName] != "new" {
				t.Errorf("%s is not the new backup", test.newName)
			}
			if test.retainsAs != "" && got[test.retainsAs] != string(test.former) {
				t.Errorf("%s is not the former file", test.retainsAs)
			}
		})
	}
}
