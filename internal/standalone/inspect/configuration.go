package inspect

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/sops"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/notifier"
)

// configurationKind finds the kind in a file that does not parse.
var configurationKind = regexp.MustCompile(`(?m)^kind:\s*["']?` + nodeconfig.Kind + `\b`)

// isConfiguration reports whether a path is a node's configuration file.
func isConfiguration(path string) bool {
	data, _, err := regularfile.ReadAll(path, manifest.MaxFileSize)
	if err != nil {
		return false
	}
	data = textfile.DecodeVerbatim(data)
	if !bytes.Contains(data, []byte(nodeconfig.Kind)) {
		return false
	}
	var header metav1.TypeMeta
	if yaml.Unmarshal(data, &header) != nil {
		return configurationKind.Match(data)
	}
	return header.Kind == nodeconfig.Kind
}

// checkConfiguration returns what a node would reject or report of a configuration file.
func checkConfiguration(ctx context.Context, path string) (problems, warnings []health.Problem) {
	cfg, err := nodeconfig.Load(path)
	if err == nil {
		cfg, err = cfg.Complete()
	}
	if err != nil {
		return settingsProblems(path, "", err), nil
	}
	return checkReferences(ctx, path, cfg), cfg.Warnings(path)
}

// contentError returns the error of a file that a field names, unless the file cannot be opened: it may exist
// only on the node.
func contentError(field string, err error) error {
	if _, unopened := errors.AsType[*fs.PathError](err); err == nil || unopened {
		return nil
	}
	return fielderror.Errorf(field, "%w", err)
}

// checkRepositoryFiles checks a repository's files, as far as the installed binaries allow.
func checkRepositoryFiles(ctx context.Context, s gitconfig.Settings) error {
	if !s.IsSet() {
		return nil
	}
	runtimeDir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return s.CheckFiles()
	}
	return gitrepo.CheckKeys(ctx, filepath.Join(runtimeDir, gitrepo.BinaryName), s)
}

// checkReferences checks the files and services that a valid configuration names.
func checkReferences(ctx context.Context, path string, cfg nodeconfig.Config) []health.Problem {
	_, errEnvironment := restic.ReadEnvironment(cfg.Backups.EnvironmentFile)
	_, errKey := keyring.Load(cfg.Security.EncryptionKeyFile)
	problems := settingsProblems(path, "", errors.Join(
		cfg.CheckPullFiles(),
		contentError("manifestURL", cfg.ManifestURL.CheckToken()),
		contentError("security.encryptionKeyFile", errKey),
		contentError("backups.environmentFile", errEnvironment),
		contentError("security.sopsAgeKeyFile", sops.CheckKeyFile(cfg.Security.SOPSAgeKeyFile)),
	))
	// Only a message comes from holdfast-git, so its errors have no field.
	problems = append(problems, settingsProblems(path, "manifestRepository", checkRepositoryFiles(ctx, cfg.ManifestRepository))...)
	if len(cfg.Notifications.URLs) == 0 {
		return problems
	}
	runtimeDir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return append(problems, settingsProblems(path, "", err)...)
	}
	binary := filepath.Join(runtimeDir, notifier.BinaryName)
	for i, url := range cfg.Notifications.URLs {
		// An empty message only checks the URL. Nothing is sent.
		if err := notifier.Send(ctx, binary, url, notifier.Message{}); err != nil {
			problems = append(problems, health.Problem{
				Code:     health.SettingsInvalid,
				Severity: health.Error,
				File:     path,
				Field:    notifier.Name(i, url),
				Message:  err.Error(),
			})
		}
	}
	return problems
}

// settingsProblems returns a problem for each of the errors that err joins. An error without a field is at the line of
// section. err may be nil.
func settingsProblems(path, section string, err error) []health.Problem {
	if inFile, ok := errors.AsType[*nodeconfig.FileError](err); ok {
		err = inFile.Err
	}
	var problems []health.Problem
	for _, e := range fielderror.Split(err) {
		for line := range strings.Lines(e.Error()) {
			problems = append(problems, health.Problem{
				Code:     health.SettingsInvalid,
				Severity: health.Error,
				File:     path,
				Line:     nodeconfig.LineOf(path, cmp.Or(e.Field, section)),
				Message:  strings.TrimSpace(line),
			})
		}
	}
	return problems
}
