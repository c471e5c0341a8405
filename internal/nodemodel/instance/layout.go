package instance

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The entries of the root directory that several packages refer to.
const (
	IdentityFile      = "instance.json"
	KeptSecrets       = "kept-secrets.json"
	KeyFile           = "encryption.key"
	OwnerLinks        = "state/owner-links.json"
	RescuedVolumes    = "rescued-volumes"
	RestoreStage      = ".restore"
	RestoredImages    = "restored-images.tar"
	RestoredManifests = "restored-manifests"
	UnfinishedRestore = ".restore-unfinished"
	UnfinishedClaims  = ".restore-claims-unfinished"
	StoppedByRestore  = ".restore-stopped"
	ReplacedPrefix    = "replaced" // A restore appends a hyphen and the time.
	replacedDirs      = ReplacedPrefix + "-*"
)

// layout lists everything that a root directory contains, and what a backup, a restore and an uninstall
// do with each entry. A path that is not listed shares the fate of the directory that contains it.
//
// The order matters in three ways. A restore replaces the entries from top to bottom. An uninstall removes
// the trees from top to bottom, so the settings in "state", which a repeated uninstall needs, are removed
// last. It then removes the files from bottom to top, so the identity outlives everything else.
var layout = []entry{
	{IdentityFile, backupSpecial, restoreReplaces, uninstallRemovesFile},
	{"up.lock", backupOmits, restoreIgnores, uninstallRemovesFile},
	{"admin.kubeconfig", backupOmits, restoreIgnores, uninstallRemovesFile},

	// A running node creates these entries again.
	{"containerd", backupOmits, restoreIgnores, uninstallRemovesWithRuntime},
	{"cni", backupOmits, restoreIgnores, uninstallRemovesWithRuntime},
	{"kubelet", backupOmits, restoreIgnores, uninstallRemovesTree},
	{"logs", backupOmits, restoreIgnores, uninstallRemovesTree},
	{"openapi-cache", backupOmits, restoreIgnores, uninstallRemovesTree},
	{"history", backupOmits, restoreIgnores, uninstallRemovesTree},
	{"backup-cache", backupOmits, restoreIgnores, uninstallRemovesTree},

	// A backup has a snapshot of the store, and the manifest directory wherever that is configured to be.
	{"etcd", backupSpecial, restoreReplaces, uninstallRemovesTree},
	{"manifests", backupSpecial, restoreEdits, uninstallRetains},
	// Only a scheduled backup has the key. The backups that outlive an uninstall need the key too.
	{KeyFile, backupSpecial, restoreReplaces, uninstallRetains},

	// Only a restore creates these entries.
	{RestoredManifests, backupOmits, restoreReplaces, uninstallRetains},
	{RestoredImages, backupOmits, restoreReplaces, uninstallRemovesFile},
	{UnfinishedRestore, backupOmits, restoreIgnores, uninstallRemovesFile},
	{UnfinishedClaims, backupOmits, restoreIgnores, uninstallRemovesFile},
	{StoppedByRestore, backupOmits, restoreIgnores, uninstallRemovesTree},
	{RestoreStage, backupOmits, restoreIgnores, uninstallRetains},
	{replacedDirs, backupOmits, restoreIgnores, uninstallRemovesReplacedState},

	// Nothing can reproduce these entries.
	{"pki", backupCopies, restoreReplaces, uninstallRemovesTree},
	{"state", backupCopies, restoreReplaces, uninstallRemovesTree},
	{"containerd/certs.d", backupCopies, restoreReplaces, uninstallRemovesWithParent},
	{"kubelet/seccomp", backupCopies, restoreReplaces, uninstallRemovesWithParent},

	// An older version would make an administrator's revoked certificate, or a revoked account, valid again.
	{"pki/admin.generation", backupWithParent, restorePrefersPresent, uninstallRemovesWithParent},
	{"pki/revoked-accounts", backupWithParent, restorePrefersPresent, uninstallRemovesWithParent},
	// A version from before encryption was turned on would turn encryption off.
	{"state/encryption.json", backupWithParent, restorePrefersPresent, uninstallRemovesWithParent},
	// A cluster still uses the volumes that were exported after the backup.
	{"state/exported.json", backupWithParent, restorePrefersPresent, uninstallRemovesWithParent},
	// The symlinks of the host are not restored, so the newer record describes them.
	{OwnerLinks, backupWithParent, restorePrefersPresent, uninstallRemovesWithParent},
	// The imported images are not in the backup, so the archives must be imported again.
	{"state/images.json", backupWithParent, restoreDrops, uninstallRemovesWithParent},
	// On another host, other processes have ports. A Service that counted as the holder would cut them off.
	{"state/host-ports.json", backupWithParent, restoreDrops, uninstallRemovesWithParent},
	// The backup may be from a start with new settings that had not proved themselves yet. This file then has
	// the settings before those, which the restored node must not fall back to.
	{"state/last-good.json", backupWithParent, restoreDrops, uninstallRemovesWithParent},

	// These entries are the operator's data. Package claimdata backs up and restores a volume claim by claim.
	{"images", backupOmits, restoreIgnores, uninstallRetains},
	{"snapshots", backupOmits, restoreIgnores, uninstallRetains},
	{"volumes", backupOmits, restoreIgnores, uninstallRetains},
	{"host-volumes", backupOmits, restoreIgnores, uninstallRetains},
	{RescuedVolumes, backupOmits, restoreIgnores, uninstallRetains},
	{KeptSecrets, backupOmits, restoreIgnores, uninstallRetains},
	// A record from a backup could be outdated, and declare a used disk clean. A purge wipes no disk, so the next
	// node still needs the records.
	{"disk-records", backupOmits, restoreIgnores, uninstallAlwaysRetains},
}

// An entry is a file or a directory in the root directory.
type entry struct {
	path      string // relative to the root directory
	backup    backupRule
	restore   restoreRule
	uninstall uninstallRule
}

// A backupRule says whether the node's state in a backup includes an entry.
type backupRule int

const (
	backupOmits      backupRule = iota + 1
	backupCopies                // The directory is archived as it is.
	backupWithParent            // The entry is archived along with its directory.
	backupSpecial               // Package backup has code for this entry.
)

// A restoreRule says what the restore of a node does with an entry.
type restoreRule int

const (
	restoreIgnores        restoreRule = iota + 1
	restoreReplaces                   // The entry is moved aside, if the restore has staged a replacement.
	restoreEdits                      // Single files in the entry are replaced, because it may also have data.
	restorePrefersPresent             // The present file, if there is one, overrides the file in the backup.
	restoreDrops                      // The restored node has no such file.
)

// An uninstallRule says what an uninstall does with an entry.
type uninstallRule int

const (
	uninstallRetains       uninstallRule = iota + 1 // Only a purge erases the entry.
	uninstallAlwaysRetains                          // A purge retains the entry too.
	uninstallRemovesTree
	uninstallRemovesFile
	uninstallRemovesWithParent
	uninstallRemovesWithRuntime   // Package runtimehost removes the entry.
	uninstallRemovesReplacedState // See ReplacedState.
)

// The functions below return paths that are relative to the root directory, in the order of their use.

// BackedUpDirs returns the directories that a backup archives as they are.
func BackedUpDirs() []string {
	return pathsWhere(func(e entry) bool { return e.backup == backupCopies })
}

// ReplacedByRestore returns the entries that a restore replaces with their staged versions.
func ReplacedByRestore() []string {
	return pathsWhere(func(e entry) bool { return e.restore == restoreReplaces })
}

// PreservedByRestore returns the files whose present version overrides the version in a backup.
func PreservedByRestore() []string {
	return pathsWhere(func(e entry) bool { return e.restore == restorePrefersPresent })
}

// DroppedByRestore returns the files of a backup that a restored node must not have.
func DroppedByRestore() []string {
	return pathsWhere(func(e entry) bool { return e.restore == restoreDrops })
}

// UninstalledTrees returns the directories that an uninstall removes with all of their content.
func UninstalledTrees() []string {
	return pathsWhere(func(e entry) bool { return e.uninstall == uninstallRemovesTree })
}

// UninstalledFiles returns the files that an uninstall removes at its end. The last file is the identity.
func UninstalledFiles() []string {
	files := pathsWhere(func(e entry) bool { return e.uninstall == uninstallRemovesFile })
	slices.Reverse(files)
	return files
}

// ReplacedState returns what an uninstall removes from each of [Instance.ReplacedDirs]: the entries that a
// restore moves there, except for those that an uninstall also retains in the root directory.
func ReplacedState() []string {
	paths := pathsWhere(func(e entry) bool { return e.restore == restoreReplaces && e.uninstall != uninstallRetains })
	for i, path := range paths {
		paths[i] = topLevel(path)
	}
	return paths
}

// ReplacedDirs returns the absolute paths of the directories into which restores have moved what they replaced.
func (in *Instance) ReplacedDirs() ([]string, error) {
	// The path of the root directory is no part of the pattern, because it may contain a pattern's characters.
	dirs, err := fs.Glob(os.DirFS(in.Root), replacedDirs)
	for i, name := range dirs {
		dirs[i] = in.Path(name)
	}
	return dirs, err
}

// PurgedPaths returns the paths that exist in the directory root, and that an uninstall retains unless it purges.
func PurgedPaths(root string) ([]string, error) {
	entries, err := os.ReadDir(root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	retained := pathsWhere(func(e entry) bool { return e.uninstall == uninstallRetains })
	var paths []string
	for _, e := range entries {
		if slices.Contains(retained, e.Name()) || strings.HasPrefix(e.Name(), ReplacedPrefix+"-") {
			paths = append(paths, filepath.Join(root, e.Name()))
		}
	}
	return paths, nil
}

func pathsWhere(matches func(entry) bool) []string {
	var paths []string
	for _, e := range layout {
		if matches(e) {
			paths = append(paths, e.path)
		}
	}
	return paths
}

// topLevel returns the first element of a relative path.
func topLevel(path string) string {
	top, _, _ := strings.Cut(path, "/")
	return top
}
