package storefile

import (
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// ReadSecrets returns the Secrets in the database at path. It reads keyFile only if one of them is encrypted.
func ReadSecrets(path, keyFile string) (secrets []*corev1.Secret, _ error) {
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return nil, fmt.Errorf("open the copy of the store: %w", err)
	}

	var keys *keyring.Keyring
	add := func(_ []byte, kv *mvccpb.KeyValue) (err error) {
		if resource, _ := splitKey(kv.Key); resource != "secrets" {
			return nil
		}
		value := kv.Value
		if encryptionKey(value) != "" {
			if keys == nil {
				if keys, err = keyring.Load(keyFile); err != nil {
					return err
				}
			}
			if value, err = keys.Open(value); err != nil {
				return err
			}
		}
		secret := new(corev1.Secret)
		secrets = append(secrets, secret)
		return decode(value, secret)
	}
	err = db.View(func(tx *bolt.Tx) error { return forEachObject(tx, add) })
	return secrets, errors.Join(err, db.Close())
}
