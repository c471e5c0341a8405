// Package storefile reads and edits a copy of the store's database, without starting etcd or an
// API server. The caller checks the file with etcdstore.CheckSnapshot first.
package storefile

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// lockTimeout bounds the wait for the file's lock. No other process should be using the copy.
const lockTimeout = time.Second

// Contents summarizes the current objects of a store.
type Contents struct {
	// UID identifies the store. It survives a restore, but not a start with an empty store.
	UID types.UID
	// Restored is the time of the store's last restore, as text, or "" if it was never restored.
	Restored string
	// Objects counts the workloads, and the objects that configure them, outside kube-system. It is
	// 0 for a new node.
	Objects int
	// Digest changes with any object, except those that change on an idle node too: events, Leases,
	// heartbeats, and published capacities and devices.
	Digest string
	// EncryptionKeys are the sorted names of the keys that encrypted objects need.
	EncryptionKeys []string

	// Accounts are the accounts that "holdfast kubeconfig" has created.
	Accounts []*corev1.ServiceAccount

	Claims  []*corev1.PersistentVolumeClaim
	Volumes []*corev1.PersistentVolume
	// Host has the hostPath volumes of the pods and workloads.
	Host coverage.HostUsage
	// WritableSince has the age of the paths in Host.Writable.
	WritableSince claimdata.FirstTimes
	// ReadOnly has the owner's paths that the admitted pods and workloads mount read-only.
	ReadOnly []string
	// Mounts has the volumes of the running containers.
	Mounts claimdata.PodMounts
	// VolumesOfPods has the claims, as NAMESPACE/NAME, and the host paths of each pod that has more than one.
	// A backup reads the volumes of one pod at the same instant.
	VolumesOfPods [][]string
}

// Read summarizes the database at path. podSecurity is the node's setting security.podSecurity.
func Read(path, podSecurity string) (Contents, error) {
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return Contents{}, fmt.Errorf("open the copy of the store: %w", err)
	}
	s := summary{Contents: Contents{Mounts: claimdata.PodMounts{}}}
	err = db.View(func(tx *bolt.Tx) error {
		return forEachObject(tx, func(_ []byte, kv *mvccpb.KeyValue) error { return s.add(kv) })
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return Contents{}, fmt.Errorf("read the copy of the store: %w", err)
	}
	s.Digest = hex.EncodeToString(s.digest[:])
	slices.Sort(s.EncryptionKeys)
	if err := s.addVolumes(podSecurity); err != nil {
		return Contents{}, err
	}
	return s.Contents, nil
}

// forEachObject calls visit with the latest revision of each object that is not deleted.
func forEachObject(tx *bolt.Tx, visit func(revision []byte, kv *mvccpb.KeyValue) error) error {
	bucket := tx.Bucket(schema.Key.Name())
	if bucket == nil {
		return errors.New("the database has no bucket of keys")
	}
	seen := map[string]bool{}
	// The bucket is ordered by revision. Reading it backwards finds each key's latest revision first.
	cursor := bucket.Cursor()
	for revision, value := cursor.Last(); revision != nil; revision, value = cursor.Prev() {
		kv := new(mvccpb.KeyValue)
		if err := proto.Unmarshal(value, kv); err != nil {
			return fmt.Errorf("revision %x: %w", revision, err)
		}
		key := string(kv.Key)
		isRelevant := strings.HasPrefix(key, etcdstore.KeyPrefix+"/") || key == etcdstore.RestoredKey
		if seen[key] || !isRelevant {
			continue
		}
		seen[key] = true
		if mvcc.IsTombstone(revision) {
			continue
		}
		if err := visit(revision, kv); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}

// splitKey splits the key of an object into its resource, which for a custom resource is the API
// group, and the rest.
func splitKey(key []byte) (resource, name string) {
	resource, name, _ = strings.Cut(strings.TrimPrefix(string(key), etcdstore.KeyPrefix+"/"), "/")
	return resource, name
}

// A summary accumulates Contents.
type summary struct {
	Contents
	digest [sha256.Size]byte // the XOR of the objects' hashes, so that their order is irrelevant

	namespaces []*corev1.Namespace
	templates  []template
}

func (s *summary) add(kv *mvccpb.KeyValue) (err error) {
	if string(kv.Key) == etcdstore.RestoredKey {
		s.Restored = string(kv.Value)
		return nil
	}
	resource, name := splitKey(kv.Key)
	if key := encryptionKey(kv.Value); key != "" && !slices.Contains(s.EncryptionKeys, key) {
		s.EncryptionKeys = append(s.EncryptionKeys, key)
	}
	if isUserObject(resource, name) {
		s.Objects++
	}

	content := kv.Value
	switch resource {
	case "events", "leases", "masterleases", "csistoragecapacities", "resourceslices":
		return nil // These objects change on an idle node too, so the digest omits them.
	case "minions": // Kubernetes stores Nodes under this name.
		content, err = nodeSettings(kv.Value)
	case "pods", "deployments", "statefulsets", "daemonsets", "cronjobs":
		s.addTemplate(kv.Value)
	case "persistentvolumeclaims":
		claim := new(corev1.PersistentVolumeClaim)
		err = decode(kv.Value, claim)
		s.Claims = append(s.Claims, claim)
	case "persistentvolumes":
		volume := new(corev1.PersistentVolume)
		err = decode(kv.Value, volume)
		s.Volumes = append(s.Volumes, volume)
	case "serviceaccounts":
		account := new(corev1.ServiceAccount)
		err = decode(kv.Value, account)
		if accounts.IsAccount(account) {
			s.Accounts = append(s.Accounts, account)
		}
	case "namespaces":
		namespace := new(corev1.Namespace)
		err = decode(kv.Value, namespace)
		s.namespaces = append(s.namespaces, namespace)
		if name == "kube-system" {
			s.UID = namespace.UID
		}
	}

	hash := sha256.Sum256(slices.Concat(kv.Key, []byte{0}, content))
	subtle.XORBytes(s.digest[:], s.digest[:], hash[:])
	return err
}

// isUserObject reports whether an object counts towards Contents.Objects.
func isUserObject(resource, name string) bool {
	if strings.Contains("/"+name, "/kube-system/") {
		return false
	}
	switch resource {
	case "pods", "deployments", "statefulsets", "daemonsets", "jobs", "cronjobs", "secrets", "persistentvolumeclaims", "ingress":
		return true
	case "configmaps":
		return !strings.HasSuffix(name, "/kube-root-ca.crt")
	case "services":
		return strings.HasPrefix(name, "specs/") && name != "specs/default/kubernetes"
	default:
		// Of the rest, only custom resources outside Kubernetes' own groups count. Their keys begin with
		// their API group.
		return strings.Contains(resource, ".") && !strings.HasSuffix(resource, ".k8s.io")
	}
}

// nodeSettings returns the parts of an encoded Node that an operator sets.
func nodeSettings(value []byte) ([]byte, error) {
	var node corev1.Node
	if err := decode(value, &node); err != nil {
		return nil, err
	}
	return json.Marshal([]any{node.Labels, node.Annotations, node.Spec})
}

// encryptionKey returns the key name in a value of the form k8s:enc:PROVIDER:VERSION:KEY:DATA, or "".
func encryptionKey(value []byte) string {
	rest, encrypted := bytes.CutPrefix(value, []byte("k8s:enc:"))
	if !encrypted {
		return ""
	}
	fields := bytes.SplitN(rest, []byte(":"), 4)
	if len(fields) < 4 {
		return ""
	}
	return string(fields[2])
}

func decode(value []byte, into runtime.Object) error {
	return runtime.DecodeInto(scheme.Codecs.UniversalDeserializer(), value, into)
}
