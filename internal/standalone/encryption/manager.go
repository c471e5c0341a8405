package encryption

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apiserver/pkg/storage/value"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

const (
	// checkInterval is how often the key file is read. A watch of the file would not notice when the disk
	// that contains it is mounted.
	checkInterval = 3 * time.Second
	// maxBackoff bounds the wait after a failed rewrite.
	maxBackoff = 5 * time.Minute
)

// A Store contains the API's Secrets.
type Store interface {
	// RewriteSecrets stores again each Secret that the transformer reports as stale.
	RewriteSecrets(context.Context) error
	// ScrubStore removes overwritten values from the store's files.
	ScrubStore(context.Context) error
}

// Config configures a Manager.
type Config struct {
	Instance *instance.Instance
	// Encrypt and KeyFile default to the node's current settings: omitting its configuration file
	// must not decrypt it.
	Encrypt *bool
	KeyFile string
	// Report receives all current problems.
	Report func([]health.Problem)
	Log    *slog.Logger
}

// A Manager keeps the Secrets of one node encrypted.
type Manager struct {
	cfg         Config
	transformer transformer

	// The fields below belong to New, and then to Run.

	// stored is the settings that the state directory has. The desired settings are those of the
	// transformer.
	stored keyring.Settings
	// mustStore indicates that the transformer's settings are not stored yet.
	mustStore bool
	// attemptedKeys are the keys that the key file had at the last call of sync.
	attemptedKeys []keyring.ID
	// failures counts the calls of sync that have failed in a row, and retryAt is when the next call is
	// due.
	failures int
	retryAt  time.Time
	// keyErr and syncErr are the last errors of loadKeys and of sync.
	keyErr  error
	syncErr error
	// plaintextPaths are the unencrypted copies of Secrets that the Manager does not rewrite, such as
	// snapshots.
	plaintextPaths []string
}

// DefaultKeyFile returns the path of a node's key file unless another file is configured.
func DefaultKeyFile(in *instance.Instance) string { return in.Path(instance.KeyFile) }

func stateDir(in *instance.Instance) string { return in.Path("state") }

// New stores the settings and reads the key file, which it creates if encryption is being turned on.
// It returns nil for a node that neither has nor needs encryption.
func New(cfg Config) (*Manager, error) {
	stored, err := keyring.ReadSettings(stateDir(cfg.Instance))
	if errors.Is(err, statefile.ErrNewer) {
		return nil, err
	}
	if err != nil { // Only an encrypted node has the file of settings, so the node is taken to be encrypted.
		cfg.Log.Warn("cannot read the encryption settings; replacing them", "err", err)
		stored = keyring.Settings{KeyFile: DefaultKeyFile(cfg.Instance)}
	}
	settings := resolve(cfg, stored)
	if settings == (keyring.Settings{}) {
		return nil, nil
	}
	isDamaged := err != nil
	m := &Manager{
		cfg:         cfg,
		transformer: transformer{settings: settings},
		stored:      stored,
		mustStore:   isDamaged || settings != stored,
	}
	m.loadKeys()
	m.report()
	return m, nil
}

// resolve returns the settings that result from a configuration.
func resolve(cfg Config, stored keyring.Settings) keyring.Settings {
	encrypt := stored.Encrypts()
	if cfg.Encrypt != nil {
		encrypt = *cfg.Encrypt
	}
	if !encrypt && stored.KeyFile == "" {
		return keyring.Settings{}
	}
	return keyring.Settings{KeyFile: cmp.Or(cfg.KeyFile, stored.KeyFile, DefaultKeyFile(cfg.Instance)), Decrypt: !encrypt}
}

// Transformer returns the transformer of the store's Secrets.
func (m *Manager) Transformer() value.Transformer { return &m.transformer }

// Run keeps the store and the saved manifests in line with the key file until ctx is done.
func (m *Manager) Run(ctx context.Context, store Store) error {
	for !m.step(ctx, store) {
		if !retry.Sleep(ctx, checkInterval) {
			return nil
		}
	}
	<-ctx.Done()
	return nil
}

// step does what is due. It reports true once encryption is turned off completely.
func (m *Manager) step(ctx context.Context, store Store) (finished bool) {
	keys := m.loadKeys()
	m.report()
	if keys == nil {
		return false
	}
	haveKeysChanged := !slices.Equal(keys.IDs(), m.attemptedKeys)
	isRetryDue := m.syncErr != nil && !time.Now().Before(m.retryAt)
	if !haveKeysChanged && !isRetryDue {
		return false
	}

	err := m.sync(ctx, store, keys)
	if ctx.Err() != nil {
		return false
	}
	m.attemptedKeys = keys.IDs()
	m.syncErr = err
	if err == nil {
		m.failures = 0
	} else {
		m.failures++
		backoff := retry.Backoff(m.failures, checkInterval, maxBackoff)
		m.retryAt = time.Now().Add(backoff)
		m.cfg.Log.Warn("cannot rewrite the Secrets at rest", "err", err, "backoff", backoff)
	}
	m.report()
	return err == nil && m.transformer.settings.Decrypt
}

// loadKeys reads the key file and returns its keys, or nil if it is unusable. The transformer retains
// the keys that it had.
func (m *Manager) loadKeys() *keyring.Keyring {
	var keys *keyring.Keyring
	err := m.storeSettings()
	// No key is used before the settings are stored, or the next start would not know of the encryption.
	if m.stored.KeyFile != "" {
		var errLoad error
		keys, errLoad = keyring.Load(m.transformer.settings.KeyFile)
		if errLoad != nil {
			err = errLoad
		}
	}

	if err != nil && m.keyErr == nil {
		m.cfg.Log.Error("the encryption key is unavailable", "err", err)
	}
	m.keyErr = err
	if keys != nil {
		previous := m.transformer.keys.Load()
		m.transformer.keys.Store(keys.Merge(previous))
	}
	return keys
}

// storeSettings writes the settings to the state directory if they are not stored yet.
func (m *Manager) storeSettings() error {
	settings := m.transformer.settings
	if !m.mustStore {
		return nil
	}
	// A key file is created only when encryption is turned on. On an encrypted node, a missing file means
	// that its disk is not mounted, and a new key would hide that.
	if m.stored.KeyFile == "" {
		if err := keyring.Create(settings.KeyFile); err != nil {
			return fmt.Errorf("create the key file %s: %w", settings.KeyFile, err)
		}
		m.cfg.Log.Info("encryption is turned on; keep a copy of the key file, without which Secrets and backups are lost", "file", settings.KeyFile)
	}
	if err := keyring.WriteSettings(stateDir(m.cfg.Instance), settings); err != nil {
		return err
	}
	m.stored = settings
	m.mustStore = false
	return nil
}

// sync rewrites what is not stored as the settings and the active key demand.
func (m *Manager) sync(ctx context.Context, store Store, keys *keyring.Keyring) error {
	in := m.cfg.Instance
	encrypt := m.transformer.settings.Encrypts()

	// The store and the state files are independent, so a failure of either does not delay the other.
	errStore := store.RewriteSecrets(ctx)
	errState := rewriteState(in, keys, encrypt)
	if err := errors.Join(errStore, errState); err != nil {
		return err
	}

	if !encrypt {
		m.cfg.Log.Info("encryption is turned off; older snapshots and backups still need the key file", "file", m.stored.KeyFile)
		return keyring.WriteSettings(stateDir(in), keyring.Settings{})
	}

	errCopies := m.findPlaintext()
	m.report() // The copies are reported now, because the scrub takes a while.
	errScrub := m.scrub(ctx, store, keys.Active())
	return errors.Join(errCopies, errScrub)
}

// scrub removes what the store's files retain in plaintext or under an old key.
func (m *Manager) scrub(ctx context.Context, store Store, active keyring.ID) error {
	files, err := scanDir(m.cfg.Instance.Path("etcd"))
	if err != nil {
		return err
	}
	if files.Uses(active) {
		return nil
	}
	if err := store.ScrubStore(ctx); err != nil {
		return err
	}
	m.cfg.Log.Info("all Secrets in the store are encrypted", "key", active)
	return nil
}

// rewriteState rewrites the state files that need it.
func rewriteState(in *instance.Instance, keys *keyring.Keyring, encrypt bool) error {
	entries, err := os.ReadDir(stateDir(in))
	errs := []error{err}
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		err := rewriteStateFile(in.Path("state", e.Name()), keys, encrypt)
		if !errors.Is(err, fs.ErrNotExist) { // A temporary file may be gone by now.
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func rewriteStateFile(path string, keys *keyring.Keyring, encrypt bool) error {
	content, err := scanFile(path)
	if err != nil {
		return err
	}
	mustEncrypt := encrypt && !content.Uses(keys.Active())
	mustDecrypt := !encrypt && len(content.Keys) > 0
	if mustEncrypt || mustDecrypt {
		return keys.RewriteState(path, encrypt)
	}
	return nil
}

// findPlaintext logs the copies of Secrets that are not encrypted, and remembers the copies that the
// operator should delete.
func (m *Manager) findPlaintext() error {
	copies, err := otherCopies(m.cfg.Instance)
	m.plaintextPaths = nil
	for _, c := range copies {
		if !c.Plaintext {
			continue
		}
		m.cfg.Log.Info("a copy of Secrets is not encrypted", "path", c.Path)
		if c.Kind != Manifest {
			m.plaintextPaths = append(m.plaintextPaths, c.Path)
		}
	}
	return err
}

func (m *Manager) report() {
	var problems []health.Problem
	file := m.transformer.settings.KeyFile
	_, lacksKey := errors.AsType[*keyring.MissingKeyError](m.syncErr)
	switch {
	case m.keyErr != nil:
		p := health.Problem{
			Code:     health.EncryptionKeyUnavailable,
			Severity: health.Error,
			Message:  "Secrets are unavailable: " + m.keyErr.Error(),
			Hint:     m.keyHint(),
		}
		if m.transformer.keys.Load() != nil { // The API still has the keys in memory.
			p.Severity = health.Warning
			p.Message = "snapshots and saved manifests cannot be written: " + m.keyErr.Error()
		}
		problems = append(problems, p)
	case lacksKey:
		problems = append(problems, health.Problem{
			Code:     health.EncryptionKeyUnavailable,
			Severity: health.Error,
			Message:  "Secrets are unavailable: " + firstLine(m.syncErr),
			Hint:     shellword.Remedyf("append that key's line from your copy of the key file to %s; no restart is needed", file),
		})
	case m.syncErr != nil:
		problems = append(problems, health.Problem{
			Code:     health.EncryptionIncomplete,
			Severity: health.Warning,
			Message:  "cannot rewrite the Secrets at rest: " + firstLine(m.syncErr),
			Hint:     "fix the cause; the node retries by itself",
		})
	}

	m.plaintextPaths = slices.DeleteFunc(m.plaintextPaths, func(path string) bool {
		_, err := os.Lstat(path)
		return errors.Is(err, fs.ErrNotExist)
	})
	for _, path := range m.plaintextPaths {
		problems = append(problems, health.Problem{
			Code:     health.PlaintextSecrets,
			Severity: health.Warning,
			File:     path,
			Message:  "this copy of the node's Secrets is not encrypted",
			Hint:     "delete it once you have a newer backup; the node cannot be restored from it afterwards",
		})
	}
	m.cfg.Report(problems)
}

// keyHint returns the remedy for keyErr.
func (m *Manager) keyHint() shellword.Remedy {
	const correctPath = `; or correct security.encryptionKeyFile and run "holdfast restart"`
	file := m.transformer.settings.KeyFile
	switch {
	case m.stored.KeyFile != "":
		return shellword.Remedyf("mount the key's medium, or restore %s from your copy; no restart is needed", file)
	case errors.Is(m.keyErr, fs.ErrNotExist):
		return shellword.Remedyf("no key was created yet: create or mount the directory %s, and the node creates the key by itself", filepath.Dir(file)) + correctPath
	default:
		return "encryption has not begun: fix the cause, and the node retries by itself" + correctPath
	}
}

func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}
