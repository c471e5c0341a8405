package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// origin says which backup is restored. For a scheduled backup, it gives the time that --at accepts.
func (f *restoreFlags) origin(index archive.Index) string {
	if at := f.repository.selectedTime; !at.IsZero() {
		return "as of the backup of " + at.Local().Format(time.DateTime)
	}
	return "as of " + index.Created.Local().Format(time.DateTime)
}

// originOf is origin for one volume. It also gives the time of the volume's data, if that is older.
func (f *restoreFlags) originOf(index archive.Index, name string) string {
	for _, p := range index.Parts {
		if p.Name == name && f.isOlder(p) {
			return fmt.Sprintf("as of %s, from the backup of %s", p.Time.Local().Format(time.DateTime), f.repository.selectedTime.Local().Format(time.DateTime))
		}
	}
	return f.origin(index)
}

// isOlder reports whether a scheduled backup has copied a volume a minute or more before its own time.
func (f *restoreFlags) isOlder(p archive.Part) bool {
	return p.Volume != nil && !p.Time.IsZero() && f.repository.selectedTime.Sub(p.Time) >= time.Minute
}

// maxOlderVolumes is how many volumes olderData names. It counts more.
const maxOlderVolumes = 3

// olderData gives the time of each selected volume whose data is older than the backup.
func (f *restoreFlags) olderData(index archive.Index, selection archive.Selection) (lines []string) {
	var times []time.Time
	for _, p := range index.Parts {
		if f.isOlder(p) && selection.Has(p.Name) {
			times = append(times, p.Time)
			lines = append(lines, fmt.Sprintf("The data of %s is %s.", p.Name, f.originOf(index, p.Name)))
		}
	}
	if len(lines) <= maxOlderVolumes || f.format == cli.Wide {
		return lines
	}
	oldest := slices.MinFunc(times, time.Time.Compare).Local().Format(time.DateTime)
	return []string{fmt.Sprintf("The data of %d volumes is older than the backup, at the most as of %s; -o wide lists them.", len(lines), oldest)}
}

// claimResults says what the restore of some claims and host directories has done with each of them.
func (f *restoreFlags) claimResults(done restore.RestoredClaims, claims []string) (lines []string) {
	index := done.Index
	for _, omission := range index.Missing() {
		if slices.Contains(claims, omission.Claim) && index.Has(omission.Claim) {
			lines = append(lines, "Not in the backup: "+omission.String())
		}
	}
	for _, claim := range claims {
		only, isPartial := done.Only[claim]
		subject := subjectOf(index, claim, only)
		switch {
		case isPartial && len(only) == 0:
			lines = append(lines, "Not restored: "+claim+", which retains its present data.")
		case index.Has(claim) && f.dryRun:
			lines = append(lines, subject+" would be "+f.originOf(index, claim)+".")
		case index.Has(claim):
			lines = append(lines, subject+" is restored, "+f.originOf(index, claim)+".")
		case isLeftOut(index, claim, claims):
			lines = append(lines, "Not restored: "+claim+", which retains its present data.")
		}
	}
	for _, p := range f.data.Shared {
		lines = append(lines, "Not restored: "+p.String()+", which retains its present data.")
	}
	return lines
}

// subjectOf names a volume of a backup, or some paths in it, at the start of a sentence.
func subjectOf(index archive.Index, name string, only []string) string {
	label := claimdata.Describe(name)
	for _, v := range index.HostDirectories() {
		if v.Claim == name {
			label = v.Label()
		}
	}
	if len(only) > 0 {
		return fmt.Sprintf("The part %s of %s", strings.Join(only, ", "), label)
	}
	return strings.ToUpper(label[:1]) + label[1:]
}

// isLeftOut reports whether the restore of the selected volumes replaces a volume neither by itself nor as a part of
// a host directory. A path that needs no backup, such as /var/log, is never left out.
func isLeftOut(index archive.Index, name string, selected []string) bool {
	if filepath.IsAbs(name) && !pathclass.OnNode(name, index.RootDir).NeedsBackup() {
		return false
	}
	return !index.Has(name) && !slices.Contains(selected, index.Enclosing(name))
}

// reviewApplication warns if a backup has only a part of an application's data. If the backup has the rest under
// another name, the operator probably expects that too, and is asked whether to go on.
func (f *restoreFlags) reviewApplication(ctx context.Context, cfg restore.ClaimConfig, index archive.Index, selection archive.Selection) error {
	leftOut := slices.DeleteFunc(slices.Clone(selection.Only), func(name string) bool { return !isLeftOut(index, name, selection.Only) })
	if len(leftOut)+len(f.data.Shared) == 0 {
		return nil
	}
	out := cfg.Progress
	out.Step("Warning: this restores only a part of the data of application " + f.application + ".")
	for _, name := range leftOut {
		out.Step("  " + whyLeftOut(index, name))
	}
	for _, p := range f.data.Shared {
		out.Step("  " + p.String() + " is shared with another application.")
	}

	former := slices.DeleteFunc(slices.Clone(index.Parts), func(p archive.Part) bool {
		return p.Application != f.application || slices.Contains(selection.Only, p.Name) || slices.Contains(selection.Except, p.Name) || f.isShared(p.Name)
	})
	for _, p := range former {
		out.Step("  The backup has the application's former " + p.Volume.Label() + ", which is not restored.")
		out.Step("  To copy its files into a new directory: " + f.repository.copyVolumeCommand(cfg.Instance, p).String())
	}
	if len(former) == 0 || f.ask == nil {
		return nil
	}
	return f.ask(ctx, "Type yes to restore the other volumes: ")
}

func whyLeftOut(index archive.Index, name string) string {
	if outer := index.Enclosing(name); outer != "" {
		return fmt.Sprintf("%s is not backed up separately. It is inside %s, which %s restores as a whole.", name, outer, shellword.Command("").Flag("--claim", outer))
	}
	for _, o := range index.Omitted {
		if (o.Claim == name && o.Path == "") || o.Path == name {
			return fmt.Sprintf("%s is not in the backup: %s.", name, cli.Visible(o.Reason))
		}
	}
	return name + " is not in the backup."
}

// withLinkHint adds the command that copies the files of each host directory that was rejected because of a symlink.
func (f *restoreFlags) withLinkHint(err error, in *instance.Instance, index archive.Index) error {
	refused, ok := errors.AsType[*claimdata.RefusedError](err)
	if !ok {
		return err
	}
	for i, name := range refused.Claims {
		_, hasLink := errors.AsType[*claimdata.LinkError](refused.Causes[i])
		if p := index.Part(name); hasLink && p != nil && p.IsHostPath() {
			err = fmt.Errorf("%w\nTo copy the files of %s into a new directory: %s", err, name, f.repository.copyVolumeCommand(in, *p))
		}
	}
	return err
}
