package apps

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
)

// A stamper computes the stamps of the workloads that have [rollout.RestartAnnotation]. A stamp is a digest
// of the ConfigMaps and Secrets that a workload uses. The applier writes it into the pod template, so a
// change of that configuration replaces the pods.
//
// A stamp follows the documents that are applied. A held change does not change it, and a rollback restores it.
type stamper struct {
	cluster  *rollout.Cluster
	metadata metadata.Interface
	keyFile  string
	// wake is notified when an object in watched has changed.
	wake notify.Signal
	log  *slog.Logger

	// key is the HMAC key of the stamps. It is nil until a workload needs it.
	key []byte
	// watched lists the ConfigMaps and Secrets that the workloads use and that no file defines.
	watched atomic.Pointer[[]manifest.Key]
	// watches has a watch for each kind among those.
	watches rungroup.Set[string]
}

// stamps returns the stamp of each workload among docs that restarts on changes.
func (s *stamper) stamps(ctx context.Context, docs []manifest.Document, snapshot snapshotFunc) (map[manifest.Key]string, error) {
	var workloads []manifest.Document
	var external []manifest.Key
	kinds := sets.New[string]()
	content := map[manifest.Key]rollout.Data{}
	for _, d := range docs {
		if !rollout.RestartsOnChange(d) {
			continue
		}
		workloads = append(workloads, d)
		for _, key := range rollout.ConfigOf(d) {
			if definition, inFile := rollout.Find(docs, key); inFile {
				content[key] = rollout.DataOf(definition.Object)
			} else if !slices.Contains(external, key) {
				external = append(external, key)
				kinds.Insert(key.Kind)
			}
		}
	}

	// The watches start first, so that no change after a read is missed.
	s.watched.Store(&external)
	s.watches.Sync(ctx, maps.Keys(kinds), s.watch)
	for _, key := range external {
		data, err := s.cluster.Data(ctx, key)
		if err != nil {
			return nil, err
		}
		content[key] = data
	}

	stamps := map[manifest.Key]string{}
	for _, d := range workloads {
		stamp, err := s.stampOf(d, content, snapshot)
		if err != nil {
			return nil, err
		}
		stamps[d.Key] = stamp
	}
	return stamps, nil
}

// stampOf returns the stamp of a workload. If new pods could not start, it returns the present stamp, so
// that the deletion of a Secret does not stop the running pods.
func (s *stamper) stampOf(d manifest.Document, content map[manifest.Key]rollout.Data, snapshot snapshotFunc) (string, error) {
	if rollout.CanStartWith(d, content) {
		err := s.loadKey()
		if err == nil {
			return digestOfConfig(s.key, rollout.ConfigOf(d), content), nil
		}
		s.log.Error("cannot restart a workload on changes of its configuration", "object", d.Key.String(), "err", err)
	}

	present, err := snapshot()
	if err != nil {
		return "", err
	}
	return present.Stamp(d.Key), nil
}

// loadKey reads the key of the digests, or creates it. Without a key, anyone who can read a workload could
// use its stamp to confirm a guess of a Secret's value.
func (s *stamper) loadKey() error {
	if s.key != nil {
		return nil
	}
	key, err := os.ReadFile(s.keyFile)
	if errors.Is(err, fs.ErrNotExist) {
		key = []byte(rand.Text())
		err = atomicfile.Write(s.keyFile, key, 0o600)
	}
	if err != nil {
		return err
	}
	s.key = key
	return nil
}

// digestOfConfig identifies the content of objects. Its encoding must stay the same, or an upgrade of
// Holdfast replaces the pods.
func digestOfConfig(key []byte, objects []manifest.Key, content map[manifest.Key]rollout.Data) string {
	mac := hmac.New(sha256.New, key)
	for _, object := range objects {
		data := content[object]
		for _, name := range slices.Sorted(maps.Keys(data)) {
			fmt.Fprintf(mac, "%s %q %q %x\n", object.Kind, object.Name, name, data[name])
		}
	}
	return hex.EncodeToString(mac.Sum(nil)[:8])
}

func (s *stamper) watch(ctx context.Context, kind string) {
	type object = *metav1.PartialObjectMetadata
	onChange := func(obj object) {
		if slices.Contains(*s.watched.Load(), manifest.Key{Kind: kind, Namespace: obj.Namespace, Name: obj.Name}) {
			s.wake.Notify()
		}
	}
	listwatch.New(listwatch.Config[object]{
		Source: listwatch.Typed[object](s.metadata.Resource(v1.SchemeGroupVersion.WithResource(strings.ToLower(kind) + "s"))),
		Sink: &listwatch.Funcs[object]{
			Keep:      listwatch.DropManagedFields[object],
			OnReplace: func([]object) { s.wake.Notify() },
			OnPut:     onChange,
			OnDelete:  onChange,
		},
	}).Run(ctx) // a reconcile reports the errors of the same resource
}
