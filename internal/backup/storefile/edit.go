package storefile

import (
	"bytes"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
)

// EditVolumes passes each PersistentVolume of the database at path to edit, which reports whether it has
// changed the object. A changed object retains its resource version, so the caller must ensure that no
// client has read from this database yet.
func EditVolumes(path string, edit func(*corev1.PersistentVolume) (changed bool)) error {
	db, err := bolt.Open(path, 0o600, &bolt.Options{Timeout: lockTimeout})
	if err != nil {
		return fmt.Errorf("open the copy of the store: %w", err)
	}
	err = db.Update(func(tx *bolt.Tx) error { return editVolumes(tx, edit) })
	if err := errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("edit the copy of the store: %w", err)
	}
	return nil
}

func editVolumes(tx *bolt.Tx, edit func(*corev1.PersistentVolume) bool) error {
	// A bucket must not change under a cursor, so the new values are collected first.
	edited := map[string]*mvccpb.KeyValue{}
	err := forEachObject(tx, func(revision []byte, kv *mvccpb.KeyValue) error {
		if resource, _ := splitKey(kv.Key); resource != "persistentvolumes" {
			return nil
		}
		pv := new(corev1.PersistentVolume)
		if err := decode(kv.Value, pv); err != nil {
			return err
		}
		if !edit(pv) {
			return nil
		}
		value, err := encode(pv)
		if err != nil {
			return err
		}
		kv.Value = value
		edited[string(revision)] = kv
		return nil
	})
	if err != nil {
		return err
	}

	for revision, kv := range edited {
		value, err := proto.Marshal(kv)
		if err != nil {
			return err
		}
		if err := tx.Bucket(schema.Key.Name()).Put([]byte(revision), value); err != nil {
			return err
		}
	}
	return nil
}

// encode encodes an object of the core group as the API server stores it.
func encode(object runtime.Object) ([]byte, error) {
	serializer := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	encoder := scheme.Codecs.WithoutConversion().EncoderForVersion(serializer, corev1.SchemeGroupVersion)
	var encoded bytes.Buffer
	err := encoder.Encode(object, &encoded)
	return encoded.Bytes(), err
}
