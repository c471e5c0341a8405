package repository

import (
	"errors"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// RepairHint returns the remedy for damaged data in the repository.
func RepairHint(in *instance.Instance) shellword.Remedy {
	return shellword.Remedyf("run %q, which loses nothing; no backup expires until a check has passed", in.Holdfast("backup").Flag("--now --repair"))
}

// The reasons for which a run creates no repository.
var (
	ErrGone    = errors.New("the repository that was at this address is missing, and is not created again")
	ErrOwnDisk = errors.New("the repository would be on the node's own disk, where the node does not create one by itself")
)

// FailureOf returns an error of a scheduled backup with its remedy, if one is known.
func FailureOf(err error, in *instance.Instance) offsite.Failure {
	if other, ok := errors.AsType[*claimdata.OtherDirectoryError](err); ok {
		return offsite.Failure{Message: other.Message, Hint: other.Hint}
	}

	f := offsite.Failure{Message: strings.ReplaceAll(err.Error(), "\n", "; ")}
	backUp := in.Holdfast("backup").Flag("--now")
	switch {
	case errors.Is(err, ErrGone):
		f.Hint = shellword.Remedyf("mount its disk, or check its address; if it is lost, %q creates an empty one, and %q fills it", in.Holdfast("restic", "init"), backUp)
	case errors.Is(err, ErrOwnDisk):
		f.Hint = shellword.Remedyf("mount its disk; or, to create it there, run %q", backUp)
	case errors.Is(err, restic.ErrPassword):
		f.Hint = "put the repository's password into backups.passwordFile"
	case errors.Is(err, restic.ErrCredentials):
		f.Hint = "check the credentials in backups.environmentFile, and what the storage permits them"
	case errors.Is(err, restic.ErrHostKey):
		f.Hint = shellword.Remedyf("give ssh the host and port of backups.repository, written in the same way; then run %q", backUp)
	case errors.Is(err, restic.ErrUnreachable):
		f.Hint = "check the network and backups.repository; the node keeps trying"
	case errors.Is(err, restic.ErrUnknownCA):
		f.Hint = "the environment file is the one that backups.environmentFile names; a change to its content needs no restart"
	case errors.Is(err, restic.ErrTrafficLimit):
		f.Hint = "the earlier backups are intact, and the node keeps trying; a less frequent backups.schedule needs fewer requests"
	case errors.Is(err, restic.ErrFull):
		f.Hint = "the earlier backups are intact; give the storage more space, or lower backups.retention: " +
			"the node then removes the expired backups, for which a few megabytes must be free"
	case errors.Is(err, restic.ErrLocked):
		f.Hint = "wait for that process; the node removes a lock once it has seen no renewal for 30 minutes"
	case errors.Is(err, claimdata.ErrNoSpace):
		f.Hint = "free some space; or annotate the claim with holdfast.dev/backup=frozen (for a hostPath volume, the pod with backup.holdfast.dev/VOLUME: frozen), " +
			"which needs none, but freezes its pods until its changes are uploaded"
	}
	return f
}

// IsFailure reports whether an error would recur for everything else that the run stores.
func IsFailure(err error) bool {
	_, isRestic := errors.AsType[*restic.Error](err)
	return isRestic && !errors.Is(err, restic.ErrFile)
}
