package manifestdir

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Operators of clusters keep copies next to a static pod's manifest, and restart the pod by moving the manifest
// away and back. A copy with the name of a backup is ignored; see [IsBackup]. Any other copy becomes active meanwhile,
// as under the upstream kubelet, and yields when its original returns.

// winner returns the document that becomes active among those of one key.
func (s state) winner(key manifest.Key, docs []manifest.Document, r scanResult) manifest.Document {
	if r.policy == ReadOtherNames {
		docs = slices.SortedStableFunc(slices.Values(docs), byLikelihood)
	}
	active, isActive := s.active[key]
	winner := prefer(docs, active.document)
	if !r.preferOriginals || !isActive {
		return winner
	}
	for _, d := range docs {
		// Only a change to the original replaces the pod. It may have happened while the agent was stopped.
		mayApply := bytes.Equal(d.Written, winner.Written) || s.isNew(d)
		if mayApply && isCopyOf(winner.File, d.File) {
			winner = d
		}
	}
	return winner
}

// isNew reports whether a document that is not active has been added or edited since the last scan.
func (s state) isNew(d manifest.Document) bool {
	return s.duplicates != nil && !s.duplicates.Has(versionOf(d))
}

// versionOf identifies a document by its file and content.
func versionOf(d manifest.Document) string { return fmt.Sprintf("%x %s", d.Sum(), d.File) }

// isCopyOf reports whether name is derived from original, as etcd-old.yaml, old-etcd.yaml, etcd2.yaml and
// etcd.yaml.new are from etcd.yaml.
func isCopyOf(name, original string) bool {
	if !hasExtension(original) {
		return false
	}
	stem := strings.TrimSuffix(original, filepath.Ext(original))
	if hasExtension(name) && strings.TrimSuffix(name, filepath.Ext(name)) == stem {
		return false // neither of etcd.yaml and etcd.yml is a copy
	}
	before, after, found := strings.Cut(name, stem)
	isWholeWord := strings.TrimRightFunc(before, unicode.IsLetter) == before && strings.TrimLeftFunc(after, unicode.IsLetter) == after
	return found && isWholeWord
}

// byLikelihood orders documents of which none is active. A file with the extension of a manifest precedes any other.
// Otherwise the last name comes first, because the upstream kubelet runs the pod of that file.
func byLikelihood(a, b manifest.Document) int {
	rank := func(d manifest.Document) int {
		if hasExtension(d.File) {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.File, a.File))
}
