//go:build full

package e2e

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestApplicationsInOneClaim runs two applications in separate subPaths of a claim. One also writes a single file.
func TestApplicationsInOneClaim(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, file := newRepository(t), t.TempDir()+"/settings"
	writeFile(t, file, "")
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	n.write("storage.yaml", dataClaim("config", ""))
	for name, volumes := range map[string][]string{"wiki": {"data=config", "settings=" + file}, "blog": {"data=config"}} {
		n.write(name+".yaml", strings.Replace(dataApp(name, volumes...), "mountPath: /data,", "mountPath: /data, subPath: apps/"+name+",", 1))
	}
	n.holdfast("wait", "wiki")
	n.holdfast("wait", "blog")
	write := func(text string) {
		n.demo("deployment/wiki", "write", "/data/note", text)
		n.demo("deployment/wiki", "write", "/settings", text)
		n.demo("deployment/blog", "write", "/data/note", text)
	}
	wantWiki := func(want string) {
		n.t.Helper()
		n.readsNote("deployment/wiki", want)
		n.wantOutput(n.demo("deployment/wiki", "cat", "/settings"), want)
	}
	blogID := func() string { return n.podsOfApp("blog")[0].Status.ContainerStatuses[0].ContainerID }
	write("saved")
	n.wantOutput(n.holdfast("backup", "--now", "-o", "wide"), "Backup complete", file+": its pods are frozen")
	write("newer")
	blog := blogID()

	n.wantOutput(n.holdfast("restore", "--latest", "--application", "wiki", "--overwrite"),
		"apps/blog (application blog)", "The part apps/wiki of claim default/config is restored", "File "+file+" is restored")
	wantWiki("saved")
	n.readsNote("deployment/blog", "newer")
	if blogID() != blog {
		t.Error("the other application was restarted")
	}

	n.holdfast("restore", "--latest", "--application", "blog", "--overwrite")
	n.holdfast("restore", "--undo", "--application", "wiki")
	wantWiki("newer")
	n.readsNote("deployment/blog", "saved")
}
