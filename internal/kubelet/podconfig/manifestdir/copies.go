package manifestdir

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Operators of clusters keep copies next to a static pod's manifest, and restart the pod by moving the manifest
// away and back. A copy becomes active meanwhile. No name tells a copy from its original, so the directory remembers
// the former file of each document, and that file takes over again when it returns.

// winner returns the document that becomes active among those of one key.
func (s state) winner(key manifest.Key, docs []manifest.Document, policy OtherNames) manifest.Document {
	active := s.active[key].document
	for _, d := range docs {
		// With the active content, the file may be a new copy under an old name. The next edit decides.
		if d.File == s.formerFiles[key.String()] && !bytes.Equal(d.Written, active.Written) {
			return d
		}
	}
	if policy == ReadOtherNames {
		docs = slices.SortedStableFunc(slices.Values(docs), byLikelihood)
	}
	return prefer(docs, active)
}

// byLikelihood orders documents of which none is active. A file with the extension of a manifest precedes one like
// etcd.yaml.20240101. Otherwise the last name comes first, because the upstream kubelet runs the pod of that file.
func byLikelihood(a, b manifest.Document) int {
	rank := func(d manifest.Document) int {
		if manifest.IsManifest(d.File) || strings.HasSuffix(d.File, ".manifest") {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.File, a.File))
}

// trackFormerFiles sets s.formerFiles. A former file is forgotten once it is active again, or the active file is edited.
func (s *state) trackFormerFiles(prev state) {
	s.formerFiles = map[string]string{}
	for key, e := range s.active {
		before, now := prev.active[key].document, e.document
		former := prev.formerFiles[key.String()]
		switch {
		case now.File != before.File:
			former = cmp.Or(former, before.File)
		case !bytes.Equal(now.Written, before.Written):
			former = ""
		}
		if former != "" && former != now.File {
			s.formerFiles[key.String()] = former
		}
	}
}
