package nodeconfig

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// Backups configures the scheduled backups to a restic repository.
type Backups struct {
	// Repository is the address in the form that restic accepts: an absolute path, or s3:, sftp:, rest:, b2: and so on.
	// Default: no scheduled backups.
	Repository string `json:"repository,omitempty"`
	// PasswordFile contains the password that encrypts the repository. It is required with Repository.
	PasswordFile string `json:"passwordFile,omitempty"`
	// EnvironmentFile contains the credentials of the storage, as lines of the form NAME=VALUE.
	EnvironmentFile string `json:"environmentFile,omitempty"`
	// Schedule is in the syntax of a CronJob. Default @hourly.
	Schedule string `json:"schedule,omitempty"`
	// Retention says which backups are retained.
	Retention Retention `json:"retention,omitzero"`
	// AppendOnly says that the storage permits no deletion, so the node applies no retention.
	AppendOnly bool `json:"appendOnly,omitempty"`
	// UploadLimit is in bytes a second; 0 is no limit. Default 10Mi, and no limit for a directory.
	UploadLimit *resource.Quantity `json:"uploadLimit,omitempty"`
	// Paths gives a mode to everything below each of its paths, whatever the annotations say. It also applies to backup
	// files, so it needs no Repository.
	Paths PathModes `json:"paths,omitempty"`
	// HostPaths are directories of the host that are backed up too, without a freeze.
	HostPaths []string `json:"hostPaths,omitempty"`
	// WarnIfNone is whether a node without Repository warns of claims that have had no backup for a
	// week. Default true.
	WarnIfNone *bool `json:"warnIfNone,omitempty"`
}

// Retention is how many backups are retained: the last ones, and the last of each hour, day, week and
// month that has any. Defaults: 5, 24, 14, 8 and 12.
type Retention struct {
	Last    *int `json:"last,omitempty"`
	Hourly  *int `json:"hourly,omitempty"`
	Daily   *int `json:"daily,omitempty"`
	Weekly  *int `json:"weekly,omitempty"`
	Monthly *int `json:"monthly,omitempty"`
}

// Counts returns the fields or their defaults.
func (r Retention) Counts() (last, hourly, daily, weekly, monthly int) {
	return ptr.Deref(r.Last, 5), ptr.Deref(r.Hourly, 24), ptr.Deref(r.Daily, 14), ptr.Deref(r.Weekly, 8), ptr.Deref(r.Monthly, 12)
}

const defaultUploadLimit = 10 << 20

// IsSet reports whether the node takes scheduled backups.
func (b Backups) IsSet() bool { return b.Repository != "" }

// Times returns the parsed Schedule or its default.
func (b Backups) Times() (cron.Schedule, error) {
	text := cmp.Or(b.Schedule, "@hourly")
	// The parser panics on a time zone that nothing follows.
	if strings.Contains(text, "TZ=") && !strings.Contains(text, " ") {
		return nil, errors.New("it has only a time zone")
	}
	return cron.ParseStandard(text)
}

// Dir returns the directory of the repository, or "" if that is not on this host.
func (b Backups) Dir() string {
	if path := strings.TrimPrefix(b.Repository, "local:"); filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return ""
}

// BytesPerSecond returns UploadLimit or its default.
func (b Backups) BytesPerSecond() int64 {
	switch {
	case b.UploadLimit != nil:
		return b.UploadLimit.Value()
	case b.Dir() != "":
		return 0
	default:
		return defaultUploadLimit
	}
}

var passwordInURL = regexp.MustCompile(`(//|^rest:|^s3:)[^/@:]*:[^@]*@`)

// CheckRepository returns an error for an invalid address. The error does not quote it.
func CheckRepository(address string) error {
	scheme, rest, _ := strings.Cut(address, ":")
	isRemote := rest != "" && slices.Contains([]string{"s3", "sftp", "rest", "b2", "azure", "gs", "swift", "rclone"}, scheme)
	isLocal := Backups{Repository: address}.Dir() != ""
	switch {
	case !isRemote && !isLocal:
		return errors.New("want an absolute path, or an address such as s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH or rest:https://HOST/")
	case isRemote && passwordInURL.MatchString(address):
		return errors.New("the address has a password, which would appear in messages: move it to the environment file, " +
			"for a REST server as RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD")
	default:
		return nil
	}
}

// checkBackups returns all errors of the section backups. It reads no file, because a missing file
// must not prevent the node from starting.
func (c Config) checkBackups() error {
	b := c.Backups
	if !b.IsSet() {
		// Only paths and warnIfNone have an effect without a repository.
		if !reflect.DeepEqual(b, Backups{Paths: b.Paths, WarnIfNone: b.WarnIfNone}) {
			return fielderror.Clausef("backups.repository", "is missing, and the other settings of backups have no effect without it")
		}
		return b.Paths.check()
	}

	errs := []error{b.Paths.check()}
	if err := CheckRepository(b.Repository); err != nil {
		errs = append(errs, fielderror.Errorf("backups.repository", "%w", err))
	}
	for _, dir := range []string{c.RootDir, c.ManifestDir} {
		if fspath.Within(b.Dir(), dir) {
			errs = append(errs, fielderror.Errorf("backups.repository", "%q is inside %s: choose a directory on another disk", b.Dir(), dir))
			break
		}
	}
	if !filepath.IsAbs(b.PasswordFile) {
		errs = append(errs, fielderror.Errorf("backups.passwordFile", "want the absolute path of a file with the repository's password"))
	}
	if b.EnvironmentFile != "" && !filepath.IsAbs(b.EnvironmentFile) {
		errs = append(errs, fielderror.Errorf("backups.environmentFile", "want the absolute path of a file with the storage's credentials"))
	}
	if schedule, err := b.Times(); err != nil {
		errs = append(errs, fielderror.Errorf("backups.schedule", `%q: %w (want a schedule such as "@hourly", "@every 15m" or "30 2 * * *")`, b.Schedule, err))
	} else if schedule.Next(time.Now()).IsZero() {
		errs = append(errs, fielderror.Errorf("backups.schedule", "%q names no day that exists", b.Schedule))
	}
	if limit := b.BytesPerSecond(); limit != 0 && limit < 1<<10 {
		errs = append(errs, fielderror.Errorf("backups.uploadLimit", "%s: want bytes a second, at least 1Ki, or 0 for no limit", b.UploadLimit))
	}
	for i, path := range b.HostPaths {
		switch {
		case !isCanonicalPath(path):
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("backups.hostPaths[%d]", i), "%q: "+wantCanonicalPath, path))
		case slices.Contains(b.HostPaths[:i], path):
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("backups.hostPaths[%d]", i), "%q is listed twice", path))
		}
	}
	errs = append(errs, b.checkRetention())
	return errors.Join(errs...)
}

func (b Backups) checkRetention() error {
	last, hourly, daily, weekly, monthly := b.Retention.Counts()
	switch {
	case b.AppendOnly && b.Retention != Retention{}:
		return fielderror.Clausef("backups.retention", "has no effect with backups.appendOnly")
	case last < 1:
		return fielderror.Errorf("backups.retention.last", "%d: want at least 1", last)
	case min(hourly, daily, weekly, monthly) < 0:
		return fielderror.Errorf("backups.retention", "a count is negative")
	default:
		return nil
	}
}
