package localapi

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apiserver/pkg/storage/value"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
)

const (
	secretsPrefix = etcdstore.KeyPrefix + "/secrets/"
	// rewritePageSize is how many Secrets, of up to 1 MiB each, are read at a time.
	rewritePageSize = 16
)

// RewriteSecrets stores again each Secret that Config.SecretTransformer reports as stale. It
// continues after a Secret that it cannot read, and returns the first such error. The Secrets do not
// change, so it bypasses admission.
func (s *Server) RewriteSecrets(ctx context.Context) error {
	a := s.api.Load()
	if a == nil {
		return ErrNoStore
	}

	client := a.storages.client
	var firstErr error
	from := secretsPrefix
	for {
		page, err := client.KV.Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(secretsPrefix)), clientv3.WithLimit(rewritePageSize))
		if err != nil {
			return errors.Join(firstErr, fmt.Errorf("list Secrets: %w", err))
		}
		for _, kv := range page.Kvs {
			if err := rewriteIfStale(ctx, client.Kubernetes, s.cfg.SecretTransformer, kv); err != nil && firstErr == nil {
				firstErr = fmt.Errorf("rewrite Secret %s: %w", kv.Key[len(secretsPrefix):], err)
			}
			// The next page begins at the smallest key after this key.
			from = string(kv.Key) + "\x00"
		}
		if !page.More {
			return firstErr
		}
	}
}

// rewriteIfStale transforms and stores a value again if the transformer reports it as stale. It retries
// after a concurrent change.
func rewriteIfStale(ctx context.Context, store kubernetes.Interface, transformer value.Transformer, kv *mvccpb.KeyValue) error {
	for kv != nil {
		data, stale, err := transformer.TransformFromStorage(ctx, kv.Value, value.DefaultContext(kv.Key))
		if err != nil || !stale {
			return err
		}
		data, err = transformer.TransformToStorage(ctx, data, value.DefaultContext(kv.Key))
		if err != nil {
			return err
		}
		result, err := store.OptimisticPut(ctx, string(kv.Key), data, kv.ModRevision, kubernetes.PutOptions{GetOnFailure: true})
		if err != nil || result.Succeeded {
			return err
		}
		kv = result.KV // a client changed or deleted it
	}
	return nil
}

// ScrubStore removes overwritten and deleted values from the store's files. It takes up to a minute.
func (s *Server) ScrubStore(ctx context.Context) error {
	store := s.store.Load()
	if store == nil {
		return ErrNoStore
	}
	return store.Scrub(ctx)
}
