//go:build full

package e2e

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// largeArchive returns an archive of the demo image, with a layer that no other image has.
func largeArchive(t *testing.T, ref string) []byte {
	t.Helper()
	padding := make([]byte, 48<<20)
	rand.Read(padding)
	program := read(t, filepath.Join(binDir, "runtime", "demo"))
	return archiveOf(t, ociimage.Image{
		Refs: []string{ref}, Entrypoint: []string{"/demo"}, Cmd: []string{"serve"},
		Files: map[string]ociimage.File{"/demo": {Mode: 0o755, Content: []byte(program)}, "/padding": {Mode: 0o644, Content: padding}},
	})
}

// shortestDeployment returns a Deployment that has only an image and the variable V.
func shortestDeployment(name, image, value string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: main, image: %[2]q, env: [{name: V, value: %[3]q}]}]}}}}
`, name, image, value)
}

// awaitDownload waits until status shows an application as Checking, and a download for it that has a part of its
// layer. Status must have no problem of the application then.
func (n *node) awaitDownload(app string) (d control.Download) {
	n.t.Helper()
	var report control.Report
	n.eventually("status shows the download of "+app, func() error {
		report = n.report()
		downloads := report.Downloads.For(app)
		if len(downloads) != 1 || downloads[0].Bytes < 1<<20 || downloads[0].Bytes >= downloads[0].TotalBytes {
			return fmt.Errorf("got the downloads %+v", report.Downloads)
		}
		d = downloads[0]
		for _, a := range report.Applications {
			if a.Name == app && (a.State != "Checking" || !a.Pending) {
				return fmt.Errorf("it is %s: %s", a.State, a.Message)
			}
		}
		return nil
	})
	for _, p := range append(report.Problems, report.Warnings...) {
		if p.Object.Name == app {
			n.t.Fatalf("a download is reported as %s: %s", p.Code, p)
		}
	}
	return d
}
