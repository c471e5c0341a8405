// Package secretfiles finds the files of the manifest directory that contain a Secret in plain text, and that every
// user of the host can read.
//
// A change of a file's mode is no edit, so the modes are read for each report.
package secretfiles

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Checker checks the files of one manifest directory. The zero value is ready for use, and safe for concurrent use.
type Checker struct{ calls fscall.Tracker }

// timeout bounds the reading of the modes.
const timeout = 15 * time.Second

// Warnings returns a warning for each readable file with a plain Secret. docs are the documents of the directory dir.
// It returns nil if the directory's filesystem hangs, or if ctx is done first.
func (c *Checker) Warnings(ctx context.Context, dir string, docs []manifest.Document) []health.Problem {
	warnings, _ := fscall.Do(ctx, &c.calls, dir, timeout, func() ([]health.Problem, error) { return check(dir, docs), nil })
	return warnings
}

func check(dir string, docs []manifest.Document) []health.Problem {
	var warnings []health.Problem
	for _, path := range plainFiles(dir, docs) {
		if !isWorldReadable(path) {
			continue
		}
		warnings = append(warnings, health.Problem{
			Code: health.SecretFileReadable, Severity: health.Warning, File: strings.TrimPrefix(path, dir+"/"),
			Message: "every user of this host can read the file, which has the values of a Secret",
			Hint:    shellword.Remedyf("run %q; or, encrypt the Secret with SOPS", shellword.Command("chmod o-r", path)),
		})
	}
	return warnings
}

// plainFiles returns the paths of the files with the values of Secrets that are not encrypted. It omits the files of
// the manifest repository, of which the host has no readable copy.
func plainFiles(dir string, docs []manifest.Document) []string {
	paths, kustomizations := sets.New[string](), sets.New[string]()
	for _, d := range docs {
		secret, isSecret := d.Object.(*corev1.Secret)
		if !isSecret || len(secret.Data)+len(secret.StringData) == 0 || d.IsEncrypted() || manifestdir.InRevision(d.File) {
			continue
		}
		if !manifestdir.IsKustomization(d.File) {
			paths.Insert(filepath.Join(dir, d.File))
			continue
		}

		// Kustomize has either read the Secret from a resource, or generated it.
		if origin := d.Problem("", "kind", "", "").Origin; origin.File != "" {
			paths.Insert(filepath.Join(dir, origin.File))
		}
		kustomizations.Insert(filepath.Join(dir, filepath.Dir(d.File)))
	}

	for k := range kustomizations {
		paths.Insert(kustomize.SecretSources(k)...)
	}
	return sets.List(paths)
}

// isWorldReadable reports whether the mode bits for other users let them reach and read a file. Access for a group is
// taken as the owner's choice.
func isWorldReadable(path string) bool {
	const read, search = 0o004, 0o001
	allows := func(name string, bit os.FileMode) bool {
		info, err := os.Stat(name)
		return err == nil && info.Mode()&bit != 0
	}

	path, err := filepath.EvalSymlinks(path)
	if err != nil || !allows(path, read) {
		return false
	}
	for dir := filepath.Dir(path); allows(dir, search); dir = filepath.Dir(dir) {
		if dir == filepath.Dir(dir) {
			return true
		}
	}
	return false
}
