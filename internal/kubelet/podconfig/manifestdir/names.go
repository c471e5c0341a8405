package manifestdir

import (
	"regexp"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// OtherNames says what happens to a file that is neither hidden nor a backup, and whose name does not end in
// .yaml, .yml or .json. The upstream kubelet reads such files, and kOps names its static pods *.manifest.
type OtherNames int

// The policies for other names.
const (
	// IgnoreOtherNames ignores such a file.
	IgnoreOtherNames OtherNames = iota
	// ReportOtherNames ignores it too, but reports a problem if it contains a pod.
	ReportOtherNames
	// ReadOtherNames reads it, unless nothing in it suggests a manifest.
	ReadOtherNames
)

// backupName matches the names of the copies that editors, patch, package managers and operators leave. A number or
// a date may follow the suffix, as in web.yaml.bak.20240101.
var backupName = regexp.MustCompile(`(?i)^#.*#$|~$|(\.|\.(ya?ml|json|manifest)[_-])(bak|backup|bkp|old|orig|rej|save|sw[nopx]|tmp|(dpkg|ucf)-[a-z]+|rpm(new|orig|save))([._-]?\d[\d._:tz-]*)?$`)

// IsBackup reports whether a file with this base name is ignored under every policy, although it is not hidden.
func IsBackup(base string) bool { return !manifest.IsManifest(base) && backupName.MatchString(base) }

// reads reports whether a file with this base name, which is not hidden, is parsed.
func (s *scanner) reads(base string) bool {
	return manifest.IsManifest(base) || s.otherNames == ReadOtherNames && !IsBackup(base)
}

// reportUnread records a problem if a regular file that is ignored for its name contains a pod. The file does
// not count as invalid, and so retains no document.
func (w *walk) reportUnread(name, path string) {
	data, err := w.fsys.ReadRegular(path)
	if err != nil {
		return
	}
	var outline Outline
	outline.search(data)
	if slices.Contains(outline.Kinds, "Pod") {
		w.unread = append(w.unread, manifest.Problem{
			File: name, Reason: manifest.ReasonRejected,
			Message: "the file is ignored: this node was set up by Holdfast 0.7.0 or older, and reads only files that end in .yaml, .yml or .json",
			Hint:    "if it is a copy or is disabled, move it out of the directory; to start its pod, add .yaml to the name or pass --static-pod-files=all",
		})
	}
}
