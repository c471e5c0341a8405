package claimdata

import (
	"maps"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// A symlink is the owner's if no container can write its directory. It stays the owner's while it has the same target,
// even if a container gets access later, as a file manager for /srv does. That container could only replace the link
// with an equal one.

// isOwnersLink reports whether a symlink in the path of a volume may be followed. Its parent has no symlinks.
func (s *Session) isOwnersLink(v *Volume, link, target string) bool {
	recorded, ok := s.links.targets[link]
	if (ok && recorded == target) || s.writableAbove(link) == "" {
		return true
	}
	return s.wasFollowed != nil && s.wasFollowed(v.Claim, link, s.stores)
}

const linksVersion = 1

// A linksRecord is the content of [Config.LinksFile].
type linksRecord struct {
	Version int `json:"version"`
	// Links has the target of each symlink that has been followed as the owner's, by the link's path.
	Links map[string]string `json:"links"`
}

// ownerLinks is a session's view of the record.
type ownerLinks struct {
	file    string
	targets map[string]string
}

// loadOwnerLinks reads the node's record, which overrides that of a backup. Either may be missing or damaged, because
// fewer links are followed without it.
func loadOwnerLinks(file, ofBackup string) ownerLinks {
	links := ownerLinks{file: file, targets: map[string]string{}}
	for _, name := range []string{ofBackup, file} {
		if record, err := statefile.Load[linksRecord](name, linksVersion); err == nil {
			maps.Copy(links.targets, record.Links)
		}
	}
	return links
}

// OwnerLinks returns the targets of the symlinks in a [Config.LinksFile], by the links' paths.
func OwnerLinks(file string) map[string]string { return loadOwnerLinks("", file).targets }

// add records a link that has been followed. The links of devices come and go, and no container's directory has them.
func (l ownerLinks) add(link, target string) {
	if l.targets[link] != target && pathclass.Of(link) != pathclass.Device {
		l.targets[link] = target
		l.save()
	}
}

// remove forgets a path that is no longer a link, so that no container can bring the link back.
func (l ownerLinks) remove(path string) {
	if _, ok := l.targets[path]; ok {
		delete(l.targets, path)
		l.save()
	}
}

// save ignores errors, because a full disk must not prevent a backup or a restore. The next session saves again.
func (l ownerLinks) save() {
	if l.file != "" {
		_ = statefile.Save(l.file, linksRecord{Version: linksVersion, Links: l.targets})
	}
}
