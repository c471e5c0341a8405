// Package keptsecrets passes Secrets from an uninstalled node to the next one. An uninstall keeps the data of claims,
// and that data may be unreadable without a password or a key that a chart or an operator has generated.
package keptsecrets

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

const (
	fileVersion = 1
	exitTimeout = time.Minute
)

type file struct {
	Version int `json:"version"`
	// Secrets is a JSON list. It is encrypted with KeyFile if the store was.
	Secrets []byte `json:"secrets"`
	KeyFile string `json:"keyFile,omitempty"`
}

// Save writes the Secrets that the data of a stopped node may need to [instance.KeptSecrets]. It adds to that file.
func Save(ctx context.Context, in *instance.Instance) (err error) {
	dir := in.Path("etcd")
	if _, err := os.Stat(etcdstore.DatabaseFile(dir)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	release, err := awaitLock(ctx, in)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()

	snapshot, err := tempfile.New(in.Root, tempfile.Reserve{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snapshot.Remove()) }()
	if err := etcdstore.SnapshotDir(ctx, dir, slog.New(slog.DiscardHandler), snapshot.Writer()); err != nil {
		return err
	}

	store, err := storefile.Read(snapshot.Name(), "")
	if err != nil {
		return err
	}
	keyFile := archive.KeyFileOf(in.Root)
	secrets, err := storefile.ReadSecrets(snapshot.Name(), keyFile)
	if err != nil {
		return err
	}
	if len(store.EncryptionKeys) == 0 {
		keyFile = ""
	}
	return add(in.Path(instance.KeptSecrets), needed(secrets, store.Claims), keyFile)
}

// awaitLock locks a node whose agent may still be exiting.
func awaitLock(ctx context.Context, in *instance.Instance) (release func() error, err error) {
	_ = wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, exitTimeout, true, func(context.Context) (bool, error) {
		release, err = in.Lock() // After a timeout, this error says more.
		return !errors.Is(err, instance.ErrRunning), nil
	})
	return release, err
}

// needed returns the Secrets that no file defines, and that are from a chart or next to a claim. A chart may keep its
// data in a host directory, and its workloads may be stopped, so the store does not show whether it has any.
func needed(secrets []*corev1.Secret, claims []*corev1.PersistentVolumeClaim) (kept []*corev1.Secret) {
	for _, s := range secrets {
		isFromChart := applier.ReleaseOf(s).Name != "" || applier.IsHook(s)
		hasClaim := slices.ContainsFunc(claims, func(claim *corev1.PersistentVolumeClaim) bool { return claim.Namespace == s.Namespace })
		isFromFile := s.Labels[applier.Label] != "" && !isFromChart
		isNodeState := s.Type == corev1.SecretTypeServiceAccountToken || s.Type == "helm.sh/release.v1"
		if (isFromChart || hasClaim) && !isFromFile && !isNodeState && s.DeletionTimestamp == nil {
			// Without the applier's label, the next node does not prune it before its chart is installed.
			delete(s.Labels, applier.Label)
			meta := metav1.ObjectMeta{Namespace: s.Namespace, Name: s.Name, Labels: s.Labels, Annotations: s.Annotations}
			kept = append(kept, &corev1.Secret{ObjectMeta: meta, Type: s.Type, Data: s.Data, Immutable: s.Immutable})
		}
	}
	return kept
}

// add puts Secrets in front of those in a file, so that they take precedence. keyFile may be "".
func add(path string, secrets []*corev1.Secret, keyFile string) error {
	earlier, err := load(path)
	if err != nil || len(secrets) == 0 {
		return err
	}
	data, err := json.Marshal(slices.Concat(secrets, earlier))
	if err != nil {
		return err
	}
	if keyFile != "" {
		keys, err := keyring.Load(keyFile)
		if err != nil {
			return err
		}
		data = keys.Seal(data)
	}
	return statefile.Save(path, file{Version: fileVersion, Secrets: data, KeyFile: keyFile})
}

// load returns none if the file does not exist.
func load(path string) (secrets []*corev1.Secret, _ error) {
	f, err := statefile.Load[file](path, fileVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	if f.KeyFile != "" {
		keys, err := keyring.Load(f.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("decrypt %s: %w", path, err)
		}
		if f.Secrets, err = keys.Open(f.Secrets); err != nil {
			return nil, fmt.Errorf("decrypt %s: %w", path, err)
		}
	}
	if err := json.Unmarshal(f.Secrets, &secrets); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return secrets, nil
}

// Restore creates the Secrets of the file at path, if there is one, with their namespaces, and then removes the file.
// It replaces no Secret.
func Restore(ctx context.Context, path string, client coreclient.CoreV1Interface) error {
	secrets, err := load(path)
	if err != nil || len(secrets) == 0 {
		return err
	}
	for _, secret := range secrets {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: secret.Namespace}}
		if _, err := client.Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("create namespace %s: %w", secret.Namespace, err)
		}
		if _, err := client.Secrets(secret.Namespace).Create(ctx, secret, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("create Secret %s/%s: %w", secret.Namespace, secret.Name, err)
		}
	}
	return os.Remove(path)
}
