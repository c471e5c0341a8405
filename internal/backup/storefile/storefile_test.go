package storefile

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
)

// A write is one revision of a store. An empty value deletes the key.
type write struct{ key, value string }

func encoded(t *testing.T, object runtime.Object) string {
	t.Helper()
	encoder := scheme.Codecs.EncoderForVersion(protobuf.NewSerializer(scheme.Scheme, scheme.Scheme), corev1.SchemeGroupVersion)
	data, err := runtime.Encode(encoder, object)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// database returns the path of a database with that history.
func database(t *testing.T, history ...write) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "store.db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		bucket, err := tx.CreateBucket(schema.Key.Name())
		if err != nil {
			return err
		}
		for i, w := range history {
			revision := slices.Concat(binary.BigEndian.AppendUint64(nil, uint64(i+1)), []byte("_"), make([]byte, 8))
			if w.value == "" {
				revision = append(revision, 't')
			}
			value, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte("/registry/" + w.key), Value: []byte(w.value)})
			if err != nil {
				return err
			}
			if err := bucket.Put(revision, value); err != nil {
				return err
			}
		}
		return nil
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	return path
}

func read(t *testing.T, history ...write) Contents {
	t.Helper()
	contents, err := Read(database(t, history...), "")
	if err != nil {
		t.Fatal(err)
	}
	return contents
}

func TestRead(t *testing.T) {
	got := read(t,
		write{"namespaces/kube-system", encoded(t, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{UID: "store-1"}})},
		write{"clusterroles/admin", "built in"},
		write{"configmaps/default/kube-root-ca.crt", "built in"},
		write{"services/specs/default/kubernetes", "built in"},
		write{"services/specs/kube-system/kube-dns", "built in"},
		write{"example.com/widgets/default/a", "{}"},
		write{"secrets/default/a", "k8s:enc:aesgcm:v1:retired:data"},
		write{"secrets/default/a", "k8s:enc:aesgcm:v1:current:da:ta"},
		write{"deployments/default/deleted", "spec"},
		write{"deployments/default/deleted", ""},
	)
	want := Contents{UID: "store-1", Objects: 2, EncryptionKeys: []string{"current"}}
	if diff := cmp.Diff(got, want, cmpopts.IgnoreFields(Contents{}, "Digest"), cmpopts.EquateEmpty()); diff != "" {
		t.Error(diff)
	}
}

func TestDigest(t *testing.T) {
	node := func(node corev1.Node) write { return write{"minions/n", encoded(t, &node)} }
	base := []write{node(corev1.Node{}), {"configmaps/default/a", "1"}}
	for name, test := range map[string]struct {
		write   write
		changes bool
	}{
		"lease":         {write{"leases/kube-node-lease/n", "renewed"}, false},
		"event":         {write{"events/default/e", "happened"}, false},
		"node status":   {node(corev1.Node{Status: corev1.NodeStatus{Phase: corev1.NodeRunning}}), false},
		"cordon":        {node(corev1.Node{Spec: corev1.NodeSpec{Unschedulable: true}}), true},
		"edited object": {write{"configmaps/default/a", "2"}, true},
		"deletion":      {write{"configmaps/default/a", ""}, true},
		"new role":      {write{"clusterroles/mine", "rules"}, true},
	} {
		before, after := read(t, base...), read(t, append(slices.Clone(base), test.write)...)
		if got := before.Digest != after.Digest; got != test.changes {
			t.Errorf("%s: digest changed: got %t, want %t", name, got, test.changes)
		}
	}
}
