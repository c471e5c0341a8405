// Package catalog knows how scheduled backups are laid out in a restic repository, which of them a
// restore uses, and which of them retention may remove.
//
// Each claim, each host directory and the images have snapshots of their own. A run ends with a snapshot
// of the node's state, whose tags name the snapshots that belong to the run. Only what a run names is ever
// restored, so an interrupted run is invisible. Runs are ordered by number, because the clock may be
// wrong. restic's copy, tag, rewrite and repair give snapshots new IDs, so a part is also known by its time.
//
// The state's snapshot commits the applications whose backups have finished, and carries the others over.
// Retention removes nothing that a retained run needs, nor the last backup of a lost directory. A restore
// never guesses between a node or a claim and its empty successor.
//
// Everything here is a value or a pure function.
package catalog

import (
	"cmp"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/restic"
)

// The paths in snapshots.
const (
	StatePath  = "/holdfast/state.tar"
	ImagesPath = "/holdfast/images.tar"
	// DraftDir precedes the path of a draft in its list of paths. A draft is a snapshot of a volume that
	// is in use. It is no backup, and only saves the real snapshot from reading the same files again.
	DraftDir = "/holdfast/drafts"
)

// VolumePath returns the path of a claim, given as NAMESPACE/NAME, or of a host directory.
func VolumePath(name string) string {
	if path.IsAbs(name) {
		return path.Join("/holdfast/host", name)
	}
	return path.Join("/holdfast/claims", name)
}

// The tags of snapshots. The tags of data do not change from run to run, so that restic can group by them.
const (
	// Tag is on all snapshots.
	Tag = "holdfast"
	// EmptyTag puts the snapshots of an empty claim into a group of their own, so that they do not cause the
	// snapshots with data to expire.
	EmptyTag = "empty"

	stateTag = "state"
	dataTag  = "data"
	draftTag = "draft"

	nodeKey  = "node="
	storeKey = "store="
	claimKey = "claim="
	runKey   = "run="
	partKey  = "part="
	takenKey = "taken="
	lacksKey = "lacks="
)

// DataTags returns the tags of a node's data. claimUID is "" for all but claims.
func DataTags(node, claimUID string) []string {
	tags := []string{Tag, nodeKey + node, dataTag}
	if claimUID != "" {
		tags = append(tags, claimKey+claimUID)
	}
	return tags
}

// DraftTags returns the tags of a node's drafts.
func DraftTags(node string) []string { return []string{Tag, nodeKey + node, draftTag} }

// StateTags returns the tags that all states of one store of a node have.
func StateTags(node, store string) []string {
	return []string{Tag, nodeKey + node, stateTag, storeKey + store}
}

// A Part is the snapshot of a claim, a host directory or the images that belongs to a run.
type Part struct {
	// Snapshot is the ID of the snapshot, or a prefix of that ID.
	Snapshot string
	Name     string // NAMESPACE/NAME, an absolute path, or ImagesName
	// Identity is the UID of a claim, or a digest of the images.
	Identity string
	// Origin is a digest of where a volume's data is. If it differs between two runs, the later run may have
	// other data under the same identity, such as a directory that an application has initialised again.
	Origin string
	// Taken is the time of the snapshot in Unix nanoseconds. It is 0 in the runs of 0.4.0.
	Taken int64
}

// ImagesName is the name of the part with the images.
const ImagesName = "images"

// shortID is the length of a snapshot's ID in a tag.
const shortID = 12

func short(id string) string { return id[:min(len(id), shortID)] }

// A Run is a complete scheduled backup.
type Run struct {
	// Snapshot is the snapshot of the node's state, with which the run ends.
	restic.Snapshot
	Node   string // the node's ID
	Store  string // the UID of the node's store, which is new after "restore --empty"
	Number int
	Parts  []Part
	// Missing names the volumes that the run should have, and of which no backup existed yet. Releases before 0.7.0
	// did not record them.
	Missing []string
}

// escapeName escapes the name of a volume for a tag, because restic splits tags at commas.
func escapeName(name string) string { return strings.ReplaceAll(url.PathEscape(name), "%2F", "/") }

// AllTags returns the tags of the run's state.
func (r Run) AllTags() []string {
	tags := append(StateTags(r.Node, r.Store), runKey+strconv.Itoa(r.Number))
	for _, p := range r.Parts {
		snapshot := short(p.Snapshot)
		if p.Origin != "" {
			snapshot += "/" + p.Origin
		}
		tags = append(tags, partKey+snapshot+":"+p.Identity+":"+escapeName(p.Name))
		if p.Taken != 0 {
			tags = append(tags, takenKey+short(p.Snapshot)+":"+strconv.FormatInt(p.Taken, 10))
		}
	}
	for _, name := range r.Missing {
		tags = append(tags, lacksKey+escapeName(name))
	}
	return tags
}

// MaxTagBytes limits the tags of a run's parts and missing volumes. restic gets all tags in one argument, for which
// Linux allows 128 KiB. The rest of that is for the other tags.
const MaxTagBytes = 127 << 10

// TagBytes returns the most that a part, or a missing volume, with that name adds to the tags of a run.
func TagBytes(name string) int64 {
	const (
		origin, identity, nanoseconds = 8, 36, 19

		part  = len(partKey+"/::,") + shortID + origin + identity
		taken = len(takenKey+":,") + shortID + nanoseconds
	)
	return int64(part + taken + len(escapeName(name)))
}

// Part returns the part with a name.
func (r Run) Part(name string) (Part, bool) {
	i := slices.IndexFunc(r.Parts, func(p Part) bool { return p.Name == name })
	if i < 0 {
		return Part{}, false
	}
	return r.Parts[i], true
}

// parseRun is the inverse of [Run.AllTags].
func parseRun(s restic.Snapshot) Run {
	r := Run{Snapshot: s}
	taken := map[string]int64{}
	for _, tag := range s.Tags {
		key, value, _ := strings.Cut(tag, "=")
		switch key + "=" {
		case nodeKey:
			r.Node = value
		case storeKey:
			r.Store = value
		case runKey:
			r.Number, _ = strconv.Atoi(value) // a run without a number is the oldest
		case takenKey:
			snapshot, nanoseconds, _ := strings.Cut(value, ":")
			taken[snapshot], _ = strconv.ParseInt(nanoseconds, 10, 64) // without a time, the ID must do
		case lacksKey:
			name, _ := url.PathUnescape(value) // no claim has the empty name
			r.Missing = append(r.Missing, name)
		case partKey:
			if fields := strings.SplitN(value, ":", 3); len(fields) == 3 {
				name, _ := url.PathUnescape(fields[2]) // no claim has the empty name
				snapshot, origin, _ := strings.Cut(fields[0], "/")
				r.Parts = append(r.Parts, Part{Snapshot: snapshot, Identity: fields[1], Name: name, Origin: origin})
			}
		}
	}
	for i, p := range r.Parts {
		r.Parts[i].Taken = taken[p.Snapshot]
	}
	return r
}

// A Catalog is the content of a repository.
type Catalog struct {
	runs      []Run                      // the highest number first
	snapshots map[string]restic.Snapshot // by short ID
}

// New returns the catalog of the snapshots that have Tag. The parts of its runs have their present IDs.
func New(snapshots []restic.Snapshot) *Catalog {
	c := &Catalog{snapshots: map[string]restic.Snapshot{}}
	for _, s := range snapshots {
		c.snapshots[short(s.ID)] = s
		if slices.Contains(s.Tags, stateTag) {
			c.runs = append(c.runs, parseRun(s))
		}
	}
	c.followRenames(snapshots)
	slices.SortFunc(c.runs, func(a, b Run) int { return cmp.Or(cmp.Compare(b.Number, a.Number), b.Time.Compare(a.Time)) })
	return c
}

// followRenames points each part whose snapshot no longer exists at the successor of that snapshot.
func (c *Catalog) followRenames(snapshots []restic.Snapshot) {
	byOriginal := map[string]string{}
	byTime := map[int64][]restic.Snapshot{}
	for _, s := range snapshots {
		if s.Original != "" && slices.Contains(s.Tags, dataTag) {
			byOriginal[short(s.Original)] = s.ID
			byTime[s.Time.UnixNano()] = append(byTime[s.Time.UnixNano()], s)
		}
	}
	for _, r := range c.runs {
		for i, p := range r.Parts {
			if c.Has(p.Snapshot) {
				continue
			}
			successor := byOriginal[p.Snapshot]
			for _, s := range byTime[p.Taken] {
				if slices.Contains(s.Tags, nodeKey+r.Node) {
					successor = cmp.Or(successor, s.ID)
				}
			}
			r.Parts[i].Snapshot = cmp.Or(short(successor), p.Snapshot)
		}
	}
}

// Snapshot returns the snapshot with an ID, or the zero value.
func (c *Catalog) Snapshot(id string) restic.Snapshot { return c.snapshots[short(id)] }

// Has reports whether a snapshot exists.
func (c *Catalog) Has(id string) bool {
	_, ok := c.snapshots[short(id)]
	return ok
}

// IsEmpty reports whether a snapshot is of a volume without files.
func (c *Catalog) IsEmpty(id string) bool {
	return slices.Contains(c.snapshots[short(id)].Tags, EmptyTag)
}

// Runs returns the runs of a node, the newest first.
func (c *Catalog) Runs(node string) []Run {
	return slices.DeleteFunc(slices.Clone(c.runs), func(r Run) bool { return r.Node != node })
}

// LastWith returns the newest run of a node that has a part with the given name and identity, and the
// part.
func (c *Catalog) LastWith(node, name, identity string) (Run, Part, bool) {
	for _, r := range c.Runs(node) {
		p, ok := r.Part(name)
		if ok && p.Identity == identity && c.Has(p.Snapshot) {
			return r, p, true
		}
	}
	return Run{}, Part{}, false
}

// Drafts returns the IDs of a node's drafts.
func (c *Catalog) Drafts(node string) (ids []string) {
	for _, s := range c.snapshots {
		if slices.Contains(s.Tags, draftTag) && slices.Contains(s.Tags, nodeKey+node) {
			ids = append(ids, s.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
