package leasestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func startEtcd(t *testing.T) *kubernetes.Client {
	store, err := etcdstore.Open(t.Context(), etcdstore.Config{Dir: t.TempDir(), RunDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, store.Close()) })
	client := &kubernetes.Client{Client: store.Client()}
	client.Kubernetes = client
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// TestContract runs upstream's tests of a storage, with every update as a renewal.
func TestContract(t *testing.T) {
	etcd := startEtcd(t)
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	testkit.Must(t, example.AddToScheme(scheme))
	testkit.Must(t, examplev1.AddToScheme(scheme))
	codec := apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion)

	for name, test := range map[string]func(context.Context, *testing.T, storage.Interface){
		"get":              storagetesting.RunTestGet,
		"create twice":     storagetesting.RunTestCreateWithKeyExist,
		"update conflict":  storagetesting.RunTestGuaranteedUpdateWithConflict,
		"stale update":     storagetesting.RunTestGuaranteedUpdateWithSuggestionAndConflict,
		"delete":           storagetesting.RunTestConditionalDelete,
		"delete conflict":  storagetesting.RunTestDeleteWithConflict,
		"delete twice":     storagetesting.RunTestDeleteWithSuggestionOfDeletedObject,
		"list":             storagetesting.RunTestNamespaceScopedList,
		"prefix":           storagetesting.RunTestGetListRecursivePrefix,
		"pages":            storagetesting.RunTestListPaging,
		"watch":            storagetesting.RunTestWatch,
		"resumed watch":    storagetesting.RunTestWatchFromNonZero,
		"slow watch":       storagetesting.RunTestDelayedWatchDelivery,
		"watched deletion": storagetesting.RunTestWatchDeleteEventObjectHaveLatestRV,
		"initial events":   storagetesting.RunWatchSemanticInitialEventsExtended,
	} {
		t.Run(name, func(t *testing.T) {
			s := New(etcd, "/"+name+"/")
			s.isRenewal = func(_, _ []byte) bool { return true }
			versioner := storage.APIObjectVersioner{}
			client := s.Client()
			client.Lease = etcd.Lease // one test sets a time to live, which no Lease has
			pods, err := etcd3.New(client, nil, codec,
				func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
				"/"+name, "/pods/", schema.GroupResource{Resource: "pods"}, identity.NewEncryptCheckTransformer(),
				etcd3.NewDefaultLeaseManagerConfig(), etcd3.NewDefaultDecoder(codec, versioner), versioner)
			testkit.Must(t, err)
			t.Cleanup(pods.Close)
			test(t.Context(), t, pods)
		})
	}
}

const key = "/leases/operator"

func lease(holder, renewal int) []byte {
	at := time.Unix(int64(renewal), 0).UTC()
	return fmt.Appendf(nil, `{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"managedFields": [{"time": %q}]},
		"spec": {"holderIdentity": "%d", "renewTime": %q}}`, at.Format(time.RFC3339), holder, at.Format(metav1.RFC3339Micro))
}

func get(t *testing.T, c *kubernetes.Client) kubernetes.GetResponse {
	t.Helper()
	resp, err := c.Kubernetes.Get(t.Context(), key, kubernetes.GetOptions{})
	testkit.Must(t, err)
	return resp
}

func update(t *testing.T, c *kubernetes.Client, value []byte) (bool, error) {
	resp, err := c.Kubernetes.OptimisticPut(t.Context(), key, value, get(t, c).KV.GetModRevision(), kubernetes.PutOptions{})
	return resp.Succeeded, err
}

func TestRenewalsStayInMemory(t *testing.T) {
	etcd := startEtcd(t)
	s := New(etcd, "/leases/")
	client := s.Client()
	before, first := get(t, etcd).Revision, get(t, client).Revision
	for renewal := range span + 1 {
		_, err := update(t, client, lease(1, renewal))
		testkit.Must(t, err)
	}
	if got := get(t, etcd).Revision - before; got != span/maxRenewals {
		t.Errorf("%d renewals made %d writes", span, got)
	}
	if last, restarted := get(t, client), get(t, New(etcd, "/leases/").Client()); restarted.Revision <= last.Revision {
		t.Errorf("a restart goes from revision %d to %d", last.Revision, restarted.Revision)
	}
	if resp := <-client.Watch(t.Context(), key, clientv3.WithRev(first+1)); !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
		t.Errorf("a watch from before the history got %v", resp.Err())
	}

	testkit.Must(t, s.Flush(t.Context()))
	if got := get(t, etcd).KV.Value; string(got) != string(lease(1, span)) {
		t.Errorf("after a flush, etcd has %s", got)
	}
}

// unreliable fails some writes, before or after their effect.
type unreliable struct {
	kubernetes.Interface
	random *rand.Rand
}

func (u unreliable) OptimisticPut(ctx context.Context, key string, value []byte, expected int64, opts kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	if u.random.IntN(8) == 0 {
		return kubernetes.PutResponse{}, rpctypes.ErrTimeout
	}
	resp, err := u.Interface.OptimisticPut(ctx, key, value, expected, opts)
	if u.random.IntN(8) == 0 {
		return kubernetes.PutResponse{}, rpctypes.ErrTimeout
	}
	return resp, err
}

func TestCrashesAndFailedWrites(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	etcd := startEtcd(t)
	etcd.Kubernetes = unreliable{etcd, random}
	client := New(etcd, "/leases/").Client()

	var last kubernetes.GetResponse
	for step, holder := 0, 0; step < 500; step++ {
		if random.IntN(5) == 0 {
			holder = 1 - holder
		}
		if random.IntN(10) == 0 {
			client = New(etcd, "/leases/").Client()
		} else if acknowledged, _ := update(t, client, lease(holder, step)); acknowledged {
			if got := *decode(get(t, etcd).KV.Value).Spec.HolderIdentity; got != fmt.Sprint(holder) {
				t.Fatalf("step %d: holder %d was acknowledged, and etcd has %s", step, holder, got)
			}
		}

		now := get(t, client)
		changed := string(now.KV.GetValue()) != string(last.KV.GetValue())
		if now.Revision < last.Revision || (changed && now.KV.GetModRevision() <= last.Revision) {
			t.Fatalf("step %d: %v follows %v", step, now, last)
		}
		last = now
	}
}

func TestIsRenewal(t *testing.T) {
	const early, late = `"renewTime": "2026-01-01T00:00:00.000000Z"`, `"renewTime": "2026-01-01T00:00:02.000000Z"`
	stored := func(manager, spec string) []byte {
		return fmt.Appendf(nil, `{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"managedFields": [{"manager": %q}]}, "spec": {%s}}`, manager, spec)
	}
	for name, tc := range map[string]struct {
		old, updated []byte
		want         bool
	}{
		"a later time":                 {stored("a", early), stored("a", late), true},
		"the first, by another client": {stored("a", ""), stored("b", late), true},
		"only another manager":         {stored("a", early), stored("b", early), false},
		"the time is removed":          {stored("a", early), stored("a", ""), false},
		"a new holder":                 {stored("a", early), stored("a", late+`, "holderIdentity": "b"`), false},
		"no Lease":                     {[]byte("x"), stored("a", late), false},
	} {
		if got := isRenewal(tc.old, tc.updated); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
