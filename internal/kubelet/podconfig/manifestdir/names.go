package manifestdir

import (
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// OtherNames says what happens to a file that is neither hidden nor a backup, and whose name does not end in
// .yaml, .yml or .json. The upstream kubelet reads such files, and kOps names its static pods *.manifest.
type OtherNames int

// The policies for other names.
const (
	// IgnoreOtherNames ignores such a file.
	IgnoreOtherNames OtherNames = iota
	// ReadOtherNames reads it, unless nothing in it suggests a manifest.
	ReadOtherNames
)

// backupName matches the names of the copies that editors, patch, package managers and operators leave. A number or
// a date may follow the suffix, as in web.yaml.bak.20240101.
var backupName = regexp.MustCompile(`(?i)^#.*#$|~$|(\.|\.(ya?ml|json|manifest)[_-])(bak|backup|bkp|old|orig|rej|save|sw[nopx]|tmp|(dpkg|ucf)-[a-z]+|rpm(new|orig|save))([._-]?\d[\d._:tz-]*)?$`)

// datedName matches a manifest's name that a number or a date follows, as in web.yaml.20240101.
var datedName = regexp.MustCompile(`(?i)\.(ya?ml|json|manifest)([._-]\d|\d\d)`)

// IsBackup reports whether a file with this base name starts no pod under any policy, although it is not hidden.
func IsBackup(base string) bool {
	return !hasExtension(base) && (backupName.MatchString(base) || datedName.MatchString(base))
}

// hasExtension reports whether a file's name ends like that of a static pod's manifest.
func hasExtension(base string) bool {
	return manifest.IsManifest(base) || strings.HasSuffix(base, ".manifest")
}

// reads reports whether a file with this base name, which is not hidden, is parsed. A backup is parsed only while
// its pod is active, because Holdfast 0.8.0 has started pods from dated files.
func (s *scanner) reads(base string) bool {
	return manifest.IsManifest(base) || s.otherNames == ReadOtherNames && (!IsBackup(base) || s.last.provides(base))
}

// reportName records a problem if a regular file contains a pod that it does not start because of its name, unless the
// name is plainly that of a backup. The file does not count as invalid, and so retains no document.
func (w *walk) reportName(name, path string) {
	if w.otherNames == IgnoreOtherNames || !IsBackup(name) || backupName.MatchString(name) {
		return
	}

	data, err := w.fsys.ReadRegular(path)
	if err != nil {
		return
	}
	var outline Outline
	outline.search(data)
	if slices.Contains(outline.Kinds, "Pod") {
		w.unread = append(w.unread, manifest.Problem{
			File:    name,
			Reason:  manifest.ReasonRejected,
			Message: "a file whose name ends in a number or a date counts as a backup, and starts no pod",
			Hint:    "if it is a copy, move it out of the directory; otherwise add .yaml to the name",
		})
	}
}
