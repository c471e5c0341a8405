package kustomize

import (
	"log/slog"
	"os"
	"strings"

	"sigs.k8s.io/kustomize/api/types"
)

// deprecations logs the deprecated fields of one build, and suppresses kustomize's own warnings.
//
// Kustomize prints its warnings to os.Stderr, where they would break the format of the log. It has no
// option to prevent that, and the fields cannot be replaced beforehand: their successors are applied in
// another order, and vars has no successor. So the variable os.Stderr points to the null device from the
// first deprecated field until the end of the build. The log is not affected, because its handler has
// its own reference to the real file.
type deprecations struct {
	log *slog.Logger

	// Both files are nil unless os.Stderr has been replaced.
	stderr, null *os.File
}

// report logs the deprecated fields of the kustomization at path. It must be called before kustomize loads
// that kustomization.
func (d *deprecations) report(path string, k *types.Kustomization) {
	warnings := *k.CheckDeprecatedFields()
	for _, warning := range warnings {
		d.log.Warn("a kustomization has a deprecated field", "file", path, "detail", strings.TrimPrefix(warning, "# Warning: "))
	}
	if len(warnings) == 0 || d.null != nil {
		return
	}

	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return // a stray warning is no reason to fail the build
	}

	d.null = null
	d.stderr = os.Stderr
	os.Stderr = null
}

// restoreStderr must be called when the build has ended.
func (d *deprecations) restoreStderr() {
	if d.null == nil {
		return
	}
	os.Stderr = d.stderr
	_ = d.null.Close() // nothing that was written matters
}
