//go:build full

package lifetime

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// writtenFile matches the path of the backup in the command's output.
var writtenFile = regexp.MustCompile(backupDir + `/[^ ,]+`)

// A receipt is what the output of a successful backup says.
type receipt struct {
	file    string
	skipped []string // what the lines that start with "Skipped: " name, without their reasons
}

// parseReceipt reads the output of "holdfast backup".
func parseReceipt(out string) receipt {
	var r receipt
	for line := range strings.Lines(out) {
		if omission, ok := strings.CutPrefix(line, "Skipped: "); ok {
			subject, _, _ := strings.Cut(omission, ": ")
			r.skipped = append(r.skipped, eachSubject(subject)...)
		}
		if strings.HasPrefix(line, "Backup complete: ") {
			r.file = writtenFile.FindString(line)
		}
	}
	return r
}

// manyClaims matches a subject such as "the data of 4 claims (a, b, c, d)".
var manyClaims = regexp.MustCompile(`^(.*) \d+ claims \((.*)\)$`)

// eachSubject returns the subjects that the omissions in one line would have on lines of their own.
func eachSubject(subject string) (subjects []string) {
	match := manyClaims.FindStringSubmatch(subject)
	if match == nil {
		return []string{subject}
	}
	for claim := range strings.SplitSeq(match[2], ", ") {
		subjects = append(subjects, match[1]+" claim "+claim)
	}
	return subjects
}

// omitsClaim reports whether the backup named all data of the application's claim as omitted.
func (r receipt) omitsClaim(a app) bool {
	return slices.Contains(r.skipped, "the data of claim "+a.claim())
}

// omitsPath reports whether the backup named a path in the application's claim as omitted.
func (r receipt) omitsPath(a app, path string) bool {
	return slices.Contains(r.skipped, path+" in claim "+a.claim())
}

// backUp runs a backup command. If it succeeds, the backup must restore. In any case, the command
// must not have destroyed what earlier backups have.
func (c *checker) backUp(command string, mayFail bool) *violation {
	phases, err := c.host.claimPhases()
	if err != nil {
		return violated(stepSucceeds, "list the claims: %v", err)
	}
	out, err := c.host.shell("exec 2>&1\n" + command)
	c.host.t.Logf("      %s", strings.ReplaceAll(tail(out, 6), "\n", "\n      "))
	if err != nil && !mayFail {
		return violated(stepSucceeds, "%s: %v: %s", command, err, tail(out, 10))
	}

	// The exit code of a command that may be killed is that of its supervisor.
	killed := strings.Contains(out, "app: killed before")
	if err == nil && !killed {
		if v := c.checkBackup(command, parseReceipt(out), phases); v != nil {
			return v
		}
	}
	return c.checkEarlierBackups(phases)
}

// claimPhases returns the phase of each claim, by NAMESPACE/NAME.
func (h *host) claimPhases() (map[string]string, error) {
	out, err := h.shell(`kubectl get pvc -A -o jsonpath='{range .items[*]}{.metadata.namespace}/{.metadata.name}={.status.phase} {end}'`)
	phases := map[string]string{}
	for field := range strings.FieldsSeq(out) {
		claim, phase, _ := strings.Cut(field, "=")
		phases[claim] = phase
	}
	return phases, err
}

// checkBackup restores a backup on a blank machine, and looks there for all that it did not omit.
func (c *checker) checkBackup(command string, r receipt, phases map[string]string) *violation {
	if c.spare == nil {
		c.spare = newBlankHost(c.host.t, c.bin)
	}
	c.spare.replace(blankMachine)
	defer func() { c.spare.must(c.spare.CutPower(c.spare.t.Context())) }()
	c.spare.mustShell("systemctl start " + poolDisk + " " + srvDisk)

	file := c.host.Dir + r.file // as the spare host reaches it
	if _, err := c.spare.shell("holdfast restore " + file); err != nil {
		return violated(backupRestores, "a blank machine does not restore %s: %v", r.file, err)
	}
	for _, name := range slices.Sorted(maps.Keys(c.model.manifests)) {
		if _, err := c.spare.shell("test -s " + c.model.manifestFile(name)); err != nil {
			return violated(backupRestores, "%s does not restore the manifest of %s", r.file, name)
		}
	}
	if !strings.Contains(command, "--volumes") {
		return nil
	}

	c.lastBackup = r.file
	for _, a := range apps() {
		h := c.histories[a.name]
		h.inLastBackup = phases[a.claim()] == "Bound" && !r.omitsClaim(a)
		if a.kind == "Pod" { // Its hostPath volume needs no annotation.
			h.inLastBackup = c.model.running(a) || len(c.spare.recordsBelow(a.dir)) > 0
		}
		if !h.inLastBackup {
			continue
		}
		if v := c.checkRestoredClaim(a, r); v != nil {
			return v
		}
		h.backedUp = slices.Clone(h.certain())
		h.backupFile = r.file
	}
	return nil
}

// checkRestoredClaim checks that the spare host has all records of a claim.
func (c *checker) checkRestoredClaim(a app, r receipt) *violation {
	var restored []string
	switch {
	case a.class == classDisk:
		// Only a running node restores to a whole disk, which the step restore-claim does.
		restored = c.host.archivedRecords(r.file)
	case a.dir != "":
		restored = c.spare.recordsBelow(a.dir)
	default:
		restored = c.spare.recordsBelow(rootDir + "/volumes " + poolDir)
	}

	want := slices.Clone(c.histories[a.name].certain())
	hasNestedDisk := a.dir != "" && within(nestedDir, a.dir)
	if hasNestedDisk && !r.omitsPath(a, nestedDir) {
		want = append(want, nestedRecord)
	}
	for _, record := range want {
		if !slices.Contains(restored, record) {
			return violated(backupRestores, "%s does not restore the record %s of claim %s, and does not name it as omitted", r.file, record, a.claim())
		}
	}
	return nil
}

// checkEarlierBackups checks that the nightly files still have what was backed up of each claim that
// exists, apart from records that the operator has discarded since.
func (c *checker) checkEarlierBackups(phases map[string]string) *violation {
	archived := c.host.archivedRecords(nightlyDir + "/*.zst")
	for _, a := range apps() {
		h := c.histories[a.name]
		if _, exists := phases[a.claim()]; !exists {
			h.backedUp = nil
			h.backupFile = ""
		}
		for _, record := range h.backedUp {
			if slices.Contains(h.certain(), record) && !slices.Contains(archived, record) {
				return violated(backupRestores, "%s had the record %s, and no backup has it now", h.backupFile, record)
			}
		}
	}
	return nil
}

// recordsBelow returns the records in all logs below some directories.
func (h *host) recordsBelow(dirs string) []string {
	return strings.Fields(h.mustShell("grep -rhs --include='*records' . " + dirs + " || true"))
}

// archivedRecords returns the records in the backups that match a pattern. A log starts at a block
// boundary of the archive, after the zeros that pad its header.
func (h *host) archivedRecords(pattern string) []string {
	const script = `for file in %s; do zstd -dcq $file || true; done | tr -s '\0' '\n' | grep -axE '[a-z]+/[0-9]+/[0-9]+' || true`
	return strings.Fields(h.mustShell(fmt.Sprintf(script, pattern)))
}

// writeAfterSaving writes records that the step's backup or export does not have.
func (c *checker) writeAfterSaving() *violation {
	for _, h := range c.histories {
		h.saved = len(h.records)
	}
	return c.write(c.serving)
}

// loseUnsavedData gives up the records that were on a lost disk and are not in the last backup: those that
// had no bound claim or no pod.
func (c *checker) loseUnsavedData(wasOnLostDisk func(app) bool) {
	for _, a := range apps() {
		if h := c.histories[a.name]; wasOnLostDisk(a) && !h.inLastBackup {
			h.forget()
		}
	}
}

// restoreDisk restores each claim of a disk that died from the latest backup that has the claim. The
// operator accepts that the other directories are empty.
func (c *checker) restoreDisk(disk string) *violation {
	for _, a := range apps() {
		if a.dataDisk() != disk {
			continue
		}
		var command string
		switch file := c.histories[a.name].backupFile; {
		case file != "":
			command = restoreClaimCommand(a, file)
		case a.dir != "":
			// The node rejects a directory that no pod has used yet, which needs no takeover either.
			command = "holdfast disks takeover " + a.dir + " || true"
		default:
			continue
		}
		c.host.t.Logf("    $ %s", command)
		if _, err := c.host.shell(command); err != nil {
			return violated(backupRestores, "%s: %v", command, err)
		}
	}
	return nil
}
