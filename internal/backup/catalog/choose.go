package catalog

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Query says what is to be restored.
type Query struct {
	// Node is the ID or the name of a node, or "" for any.
	Node string
	// At selects the last run up to that time. If it is zero, the newest run is selected.
	At time.Time
	// Claims, if not empty, are the only parts that are needed. Otherwise every part is needed that is not in
	// Except.
	Claims []string
	Except []string
	// AnyClaim accepts a run that has only some of Claims, as when the others are newer or excluded.
	AnyClaim bool
}

func (q Query) isTooNew(r Run) bool {
	return !q.At.IsZero() && r.Time.Truncate(time.Second).After(q.At)
}

func (q Query) ignores(name string) bool {
	return len(q.Claims) > 0 && !slices.Contains(q.Claims, name)
}

// An Entry describes a run in a list of backups.
type Entry struct {
	Time    time.Time `json:"time"`
	Node    string    `json:"node"`
	ID      string    `json:"id"` // of the node
	Number  int       `json:"number"`
	Volumes []string  `json:"volumes"`
	// Expired are the volumes of the run whose snapshots no longer exist.
	Expired []string `json:"expired,omitempty"`
	// Missing are the volumes that a partial run lacks; see [Run.Missing].
	Missing []string `json:"missing,omitempty"`
}

// List returns the runs that match a query, the oldest first.
func (c *Catalog) List(q Query) ([]Entry, error) {
	runs, err := c.matching(q)
	entries := []Entry{}
	for _, r := range slices.DeleteFunc(runs, q.isTooNew) {
		e := Entry{Time: r.Time, Node: r.Hostname, ID: r.Node, Number: r.Number, Volumes: []string{}}
		e.Missing = slices.DeleteFunc(slices.Clone(r.Missing), q.ignores)
		for _, p := range r.Parts {
			if p.Name == ImagesName || q.ignores(p.Name) {
				continue
			}
			if c.Has(p.Snapshot) {
				e.Volumes = append(e.Volumes, p.Name)
			} else {
				e.Expired = append(e.Expired, p.Name)
			}
		}
		entries = append(entries, e)
	}
	slices.SortFunc(entries, func(a, b Entry) int { return a.Time.Compare(b.Time) })
	return entries, err
}

// Choose returns the run to restore, and the newer runs that it has passed over because some of their
// snapshots no longer exist.
//
// A lineage is a series of runs that back up the same data. Choose never guesses between lineages, because
// the newer lineage may well be empty. Each of these pairs has two lineages:
//
//   - two nodes that share a repository;
//   - a node and its blank replacement;
//   - a store and the empty store that followed it;
//   - two claims that had the same name.
func (c *Catalog) Choose(q Query) (chosen Run, incomplete []Run, _ error) {
	candidates, err := c.matching(q)
	if err != nil {
		return Run{}, nil, err
	}
	if i := slices.IndexFunc(candidates, func(r Run) bool { return !q.isTooNew(r) }); q.AnyClaim && i >= 0 {
		// The newest run decides which claims are needed.
		q.AnyClaim = false
		q.Claims = slices.DeleteFunc(slices.Clone(q.Claims), func(claim string) bool {
			_, ok := candidates[i].Part(claim)
			return !ok
		})
		return c.Choose(q)
	}

	nodes := sets.New[string]()
	for _, r := range candidates {
		nodes.Insert(r.Node)
	}
	if len(nodes) > 1 || !q.At.IsZero() {
		slices.SortStableFunc(candidates, func(a, b Run) int { return b.Time.Compare(a.Time) })
	}

	// The lineages of one node follow each other, so a time tells them apart.
	isDecidedByTime := len(nodes) == 1 && !q.At.IsZero()
	heads := q.newestOfEachLineage(candidates)
	if len(heads) > 1 && !isDecidedByTime {
		return Run{}, nil, errAmbiguous(heads)
	}

	for _, r := range candidates {
		if q.isTooNew(r) {
			continue
		}
		if c.isComplete(r, q) {
			return r, incomplete, nil
		}
		incomplete = append(incomplete, r)
	}
	if len(incomplete) > 0 {
		return Run{}, nil, errors.New("the repository lacks snapshots of each such backup: restore single claims with --claim, or leave some out with --exclude-claim")
	}
	return Run{}, nil, c.errTooEarly(q, candidates[len(candidates)-1])
}

// maxCopyHints is the number of possible renames up to which a remedy has a command for each.
const maxCopyHints = 3

// copyHint returns the remedy if the volumes of a query were backed up under other names. runs are those of the node,
// the newest first. Only the owner knows which volume was renamed, so each command states its condition.
func (c *Catalog) copyHint(q Query, runs []Run) shellword.Remedy {
	var hints []shellword.Remedy
	for _, old := range c.formerVolumes(q, runs) {
		source := old.Snapshot + ":" + VolumePath(old.Name)
		for _, name := range q.Claims {
			condition := shellword.Remedyf("if %s was formerly %s", name, old.Name)
			switch {
			case path.IsAbs(name) != path.IsAbs(old.Name):
			case path.IsAbs(name):
				extract := shellword.Command("holdfast restic restore", source).Flag("--target DIR")
				hints = append(hints, shellword.Remedyf("%s, %q copies its files into the new directory DIR", condition, extract))
			default:
				replace := shellword.Command("holdfast restic dump", source, "/").Pipe(shellword.Command("holdfast volume import").Flag("--overwrite").Arg(name))
				hints = append(hints, shellword.Remedyf("%s, stop its application and run %q", condition, replace))
			}
		}
	}
	if len(hints) == 0 || len(hints) > maxCopyHints {
		return q.copyTemplate()
	}
	return shellword.JoinRemedies(hints, "; ")
}

// formerVolumes returns the parts of the run at a query's time that may have been renamed since, and that can still be
// restored. If a later run has a volume of the query, those are the parts that this run does not have.
func (c *Catalog) formerVolumes(q Query, runs []Run) []Part {
	i := slices.IndexFunc(runs, func(r Run) bool { return !q.isTooNew(r) })
	if i < 0 || slices.ContainsFunc(runs, func(r Run) bool { return r.Node != runs[i].Node }) {
		return nil // the runs of several nodes have no common order
	}
	var later Run
	for _, r := range runs[:i] {
		if slices.ContainsFunc(r.Parts, func(p Part) bool { return slices.Contains(q.Claims, p.Name) }) {
			later = r
		}
	}
	return slices.DeleteFunc(slices.Clone(runs[i].Parts), func(p Part) bool {
		_, remains := later.Part(p.Name)
		return remains || p.Name == ImagesName || !c.Has(p.Snapshot)
	})
}

// copyTemplate is [Catalog.copyHint] with placeholders for the former names.
func (q Query) copyTemplate() shellword.Remedy {
	snapshot := "latest"
	if !q.At.IsZero() {
		snapshot = "ID"
	}

	var hints []shellword.Remedy
	if slices.ContainsFunc(q.Claims, func(name string) bool { return !path.IsAbs(name) }) {
		const old = "/holdfast/claims/OLD"
		dump := shellword.Command("holdfast restic dump").Flag("--path", old).Arg(snapshot+":"+old, "/")
		hints = append(hints, shellword.Remedyf("to replace the files of a claim with the backup of another, stop its application and run %q, with each name as NAMESPACE/NAME",
			dump.Pipe(shellword.Command("holdfast volume import --overwrite NEW"))))
	}
	if slices.ContainsFunc(q.Claims, path.IsAbs) {
		const old = "/holdfast/host/OLD"
		extract := shellword.Command("holdfast restic restore").Flag("--path", old).Arg(snapshot + ":" + old).Flag("--target DIR")
		hints = append(hints, shellword.Remedyf("to copy a directory that has moved out of a backup, run %q, with its former path in place of /OLD", extract))
	}
	if !q.At.IsZero() {
		hints = append(hints, `"holdfast restic snapshots" lists the ID of each backup with its time and path`)
	}
	return shellword.JoinRemedies(hints, "; ")
}

// errTooEarly explains that even the oldest run that matches a query is too new.
func (c *Catalog) errTooEarly(q Query, oldest Run) error {
	ofNode := slices.DeleteFunc(slices.Clone(c.runs), func(r Run) bool { return r.Node != oldest.Node })
	if !slices.ContainsFunc(ofNode, func(r Run) bool { return !q.isTooNew(r) }) {
		return fmt.Errorf("there is no backup from %s or earlier; to restore the oldest one, use --at %s", FormatTime(q.At), FormatTime(oldest.Time))
	}
	return fmt.Errorf(`the first backup of %s is from %s; earlier backups have other volumes, which "holdfast restore --list" shows; %s`,
		strings.Join(q.Claims, ", "), FormatTime(oldest.Time), c.copyHint(q, ofNode))
}

// matching returns the runs of the query's node that have all of its claims.
func (c *Catalog) matching(q Query) ([]Run, error) {
	if len(c.runs) == 0 {
		return nil, errors.New("the repository has no complete backup of a node")
	}
	nodes := sets.New[string]()
	claims := sets.New[string]()
	var ofNode, matching []Run
	for _, r := range c.runs {
		nodes.Insert(fmt.Sprintf("%s (ID %s)", r.Hostname, r.Node))
		if q.Node == "" || q.Node == r.Node || q.Node == r.Hostname {
			ofNode = append(ofNode, r)
		}
	}
	if len(ofNode) == 0 {
		return nil, fmt.Errorf("the repository has no backup of node %s, only of %s", q.Node, strings.Join(sets.List(nodes), ", "))
	}

	for _, r := range ofNode {
		names := sets.New[string]()
		for _, p := range r.Parts {
			if p.Name != ImagesName {
				names.Insert(p.Name)
			}
		}
		claims.Insert(names.UnsortedList()...)
		if names.HasAll(q.Claims...) || (q.AnyClaim && names.HasAny(q.Claims...)) {
			matching = append(matching, r)
		}
	}
	if len(matching) == 0 {
		if err := c.checkNotNested(q, ofNode, claims); err != nil {
			return nil, err
		}
		wanted := strings.Join(q.Claims, " along with ")
		if q.AnyClaim {
			wanted = strings.Join(q.Claims, " or ")
		}
		return nil, fmt.Errorf("no backup has %s; the repository has these volumes: %s; %s", wanted, strings.Join(sets.List(claims), ", "), c.copyHint(q, ofNode))
	}
	return matching, nil
}

// A NestedError says that a path is not a volume of any backup, but is inside a host directory that is.
type NestedError struct {
	Path string
	// Outer is the innermost such directory in Run, the newest run that has one up to the query's time.
	Outer Part
	Run   Run
}

func (e *NestedError) Error() string {
	return fmt.Sprintf("%s is not backed up separately, and is inside %s", e.Path, e.Outer.Name)
}

// checkNotNested returns a *NestedError if one applies to a path of the query. volumes are those of all runs.
func (c *Catalog) checkNotNested(q Query, runs []Run, volumes sets.Set[string]) error {
	for _, r := range runs {
		for _, name := range q.Claims {
			if q.isTooNew(r) || !path.IsAbs(name) || volumes.Has(name) {
				continue
			}
			for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
				if outer, ok := r.Part(dir); ok && c.Has(outer.Snapshot) {
					return &NestedError{Path: name, Outer: outer, Run: r}
				}
			}
		}
	}
	return nil
}

// newestOfEachLineage returns the first run of each lineage among runs, which are sorted newest first. If
// the query names claims, only the identities of those claims define a lineage.
func (q Query) newestOfEachLineage(runs []Run) (heads []Run) {
	seen := sets.New[string]()
	for _, r := range runs {
		lineage := r.Node + " " + r.Store
		if len(q.Claims) > 0 {
			lineage = ""
			for _, claim := range q.Claims {
				p, _ := r.Part(claim)
				lineage += cmp.Or(p.Identity, r.Node) + " " // A host directory has no identity.
			}
		}
		if !seen.Has(lineage) {
			seen.Insert(lineage)
			heads = append(heads, r)
		}
	}
	return heads
}

// isComplete reports whether the repository still has each snapshot of the run that the query needs.
func (c *Catalog) isComplete(r Run, q Query) bool {
	for _, p := range r.Parts {
		isNeeded := !slices.Contains(q.Except, p.Name)
		if len(q.Claims) > 0 {
			isNeeded = slices.Contains(q.Claims, p.Name)
		}
		if isNeeded && !c.Has(p.Snapshot) {
			return false
		}
	}
	return true
}

func errAmbiguous(heads []Run) error {
	lines := []string{"the repository has backups of several nodes, or from before and after the store or the claim was created again. " +
		"These flags choose the last backup of each:"}
	for _, r := range heads {
		flags := shellword.Command("").Flag("--node", r.Node).Flag("--at", FormatTime(r.Time))
		lines = append(lines, fmt.Sprintf("  %s   (node %s, its backup number %d)", flags, r.Hostname, r.Number))
	}
	return errors.New(strings.Join(lines, "\n"))
}

// FormatTime formats a time so that ParseTime accepts it.
func FormatTime(t time.Time) string { return t.Local().Format(time.RFC3339) }

// ParseTime parses the time of a query. Without a zone it is local, and it means the end of the
// minute or the day that it names.
func ParseTime(text string) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, nil
	}
	if t, err := time.ParseInLocation(time.DateTime, text, time.Local); err == nil {
		return t, nil
	}
	if t, err := time.ParseInLocation("2006-01-02 15:04", text, time.Local); err == nil {
		return t.Add(time.Minute - time.Second), nil
	}
	if t, err := time.ParseInLocation(time.DateOnly, text, time.Local); err == nil {
		return t.AddDate(0, 0, 1).Add(-time.Second), nil
	}
	return time.Time{}, fmt.Errorf(`%q is not a time such as 2027-01-05, "2027-01-05 14:30" or 2027-01-05T14:30:00Z`, text)
}
