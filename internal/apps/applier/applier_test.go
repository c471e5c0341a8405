package applier_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// caches has the cache of each API server, by its address.
var caches sync.Map

// api runs the embedded API server until the test ends. Only the real server
// implements server-side apply faithfully.
func api(t *testing.T) (kubernetes.Interface, *rest.Config) {
	t.Helper()
	dir, err := os.MkdirTemp("", "hf") //nolint:usetesting // a short path: the store's socket is in it
	if err != nil {
		t.Fatal(err)
	}
	s, err := localapi.New(localapi.Config{
		DataDir: filepath.Join(dir, "etcd"), PKIDir: filepath.Join(dir, "pki"), RunDir: filepath.Join(dir, "run"),
		Listen: []string{"127.0.0.1:0"}, NodeName: "node1", Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("the API: %v", err)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	select {
	case <-s.Ready():
	case err := <-done:
		t.Fatal(err)
	}
	kubeconfig, err := s.AdminKubeconfig()
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := clientcmd.RESTConfigFromKubeConfig(kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	cfg.QPS, cfg.Burst = 200, 400
	caches.Store(cfg.Host, cachedlist.Cache(s.Cached))
	return kubernetes.NewForConfigOrDie(cfg), cfg
}

// running is a running Applier and what it reports.
type running struct {
	*applier.Applier
	stop     func()
	requests atomic.Int64

	mu       sync.Mutex
	problems []string
	warnings []string
}

func (r *running) update(docs []manifest.Document) {
	r.Update(applier.Desired{Documents: docs, Prune: true})
}

const maxRetry = 100 * time.Millisecond

func start(t *testing.T, api *rest.Config) *running {
	t.Helper()
	return startWithState(t, api, "")
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

func startWithState(t *testing.T, api *rest.Config, stateFile string) *running {
	t.Helper()
	return startWith(t, api, applier.Config{StateFile: stateFile, Remember: time.Nanosecond})
}

// startWith starts an Applier with the files, Remember and MaxRetry of cfg.
func startWith(t *testing.T, api *rest.Config, cfg applier.Config) *running {
	t.Helper()
	r := &running{}
	api = rest.CopyConfig(api)
	api.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(req *http.Request) (*http.Response, error) {
			r.requests.Add(1)
			return next.RoundTrip(req)
		})
	})
	cache, _ := caches.Load(api.Host)
	cfg.Cache, _ = cache.(cachedlist.Cache)
	var err error
	r.Applier, err = applier.New(applier.Config{
		Cache: cfg.Cache,
		API:   api, StateFile: cfg.StateFile, TombstoneFile: cfg.TombstoneFile,
		Remember: cfg.Remember, Retry: 20 * time.Millisecond, MaxRetry: max(cfg.MaxRetry, maxRetry),
		Warn: func(warnings []health.Problem) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.warnings = nil
			for _, w := range warnings {
				r.warnings = append(r.warnings, w.String()+"; "+string(w.Hint))
			}
		},
		Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Report: func(problems []manifest.Problem) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.problems = nil
			for _, p := range problems {
				r.problems = append(r.problems, p.String())
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	r.stop = testkit.Run(t, r.Run)
	return r
}

func (r *running) reported() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.problems, "\n")
}

func (r *running) warned() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.warnings, "\n")
}

// awaitIdle waits until the Applier has sent no request for several retry
// periods, by when it has finished reacting to earlier changes.
func (r *running) awaitIdle(t *testing.T) {
	t.Helper()
	count, since := int64(-1), time.Now()
	testkit.Until(t, "the applier is idle", func() bool {
		if now := r.requests.Load(); now != count {
			count, since = now, time.Now()
		}
		return time.Since(since) > 5*maxRetry
	})
}

var parser = apikinds.NewParser()

func docs(t *testing.T, text string) []manifest.Document {
	t.Helper()
	r := parser.Parse("a.yaml", []byte(text+"\n# end\n"))
	if len(r.Problems) > 0 {
		t.Fatal(r.Problems)
	}
	return r.Documents
}

// eventually waits until check returns "".
func eventually(t *testing.T, check func() string) {
	t.Helper()
	testkit.Eventually(t, "the API matches", func() error {
		if diff := check(); diff != "" {
			return errors.New(diff)
		}
		return nil
	})
}

func gone(err error) string {
	switch {
	case apierrors.IsNotFound(err):
		return ""
	case err != nil:
		return err.Error()
	default:
		return "it is still there"
	}
}

const everyKind = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: claim, namespace: shop}
spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop, labels: {app: shop}}
data: {a: "1", b: "2"}
---
apiVersion: v1
kind: Secret
metadata: {name: password, namespace: shop}
data: {old: b2xk}
stringData: {user: me, pass: hunter2}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot, namespace: shop}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /d}, storageClassName: other}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: x.example/y
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 10
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: safe}
handler: gvisor
---
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: roots}
spec:
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBcDCCARegAwIBAgIUQrbw5oeommrwiKAlxsi0891mhl8wCgYIKoZIzj0EAwIw
    DTELMAkGA1UEAwwCY2EwIBcNMjYxMTI4MTgxNDA1WhgPMjEyNjExMDQxODE0MDVa
    MA0xCzAJBgNVBAMMAmNhMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE3v5lf4ri
    jbXyO/h9cx4yq98XYwSC/f5nAjP4S/z3VCTDVm2+QuXazqihprY18fgmVLSCA3H/
    XxJ9gPokjPrB66NTMFEwHQYDVR0OBBYEFBHrq6AL1P2SLBuuG5H0P4pTaXv3MB8G
    A1UdIwQYMBaAFBHrq6AL1P2SLBuuG5H0P4pTaXv3MA8GA1UdEwEB/wQFMAMBAf8w
    CgYIKoZIzj0EAwIDRwAwRAIgFZlCl9O99PU9daMK/W3ofYOTVoWNre1d+Y7hkeqf
    KVwCIHs/DzNHr+VKeGFsEirCktBPbdm0taSnEBY521AiLL0D
    -----END CERTIFICATE-----
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop}
spec: {containers: [{name: c, image: i}]}
`

func TestApplier(t *testing.T) {
	outer := t
	kube, client := api(t)
	core := kube.CoreV1()
	ctx := t.Context()

	r := start(t, client)
	t.Run("every kind except Pod is applied", func(t *testing.T) {
		r.update(docs(t, everyKind))
		eventually(t, func() string {
			for _, get := range []func() error{
				func() error { _, err := core.Namespaces().Get(ctx, "shop", metav1.GetOptions{}); return err },
				func() error {
					_, err := core.PersistentVolumeClaims("shop").Get(ctx, "claim", metav1.GetOptions{})
					return err
				},
				func() error {
					_, err := core.ServiceAccounts("shop").Get(ctx, "robot", metav1.GetOptions{})
					return err
				},
				func() error { _, err := core.PersistentVolumes().Get(ctx, "disk", metav1.GetOptions{}); return err },
				func() error {
					_, err := kube.StorageV1().StorageClasses().Get(ctx, "fast", metav1.GetOptions{})
					return err
				},
				func() error {
					_, err := kube.NodeV1().RuntimeClasses().Get(ctx, "safe", metav1.GetOptions{})
					return err
				},
				func() error {
					_, err := kube.CertificatesV1().ClusterTrustBundles().Get(ctx, "roots", metav1.GetOptions{})
					return err
				},
				func() error {
					_, err := kube.SchedulingV1().PriorityClasses().Get(ctx, "high", metav1.GetOptions{})
					return err
				},
			} {
				if err := get(); err != nil {
					return err.Error()
				}
			}
			secret, err := core.Secrets("shop").Get(ctx, "password", metav1.GetOptions{})
			if err != nil {
				return err.Error()
			}
			want := map[string][]byte{"old": []byte("old"), "user": []byte("me"), "pass": []byte("hunter2")}
			return cmp.Diff(secret.Data, want)
		})
		cm, err := core.ConfigMaps("shop").Get(ctx, "settings", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		wantLabels := map[string]string{"app": "shop", applier.Label: applier.LabelValue}
		if diff := cmp.Diff(cm.Labels, wantLabels); diff != "" {
			t.Errorf("labels (-got +want):\n%s", diff)
		}
		if got := cm.Annotations[applier.FileAnnotation]; got != "a.yaml" {
			t.Errorf("file: got %q, want a.yaml", got)
		}
		if pods, err := core.Pods("").List(ctx, metav1.ListOptions{}); err != nil || len(pods.Items) > 0 {
			t.Errorf("pods: got %d, %v", len(pods.Items), err)
		}
		if got := r.reported(); got != "" {
			t.Errorf("reported %s", got)
		}
	})

	t.Run("removed keys are deleted and foreign keys retained", func(t *testing.T) {
		cm, err := core.ConfigMaps("shop").Get(ctx, "settings", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		cm.Data["theirs"] = "x"
		if _, err := core.ConfigMaps("shop").Update(ctx, cm, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		edited := strings.NewReplacer(`, b: "2"`, "", `a: "1"`, `a: "3"`, "user: me, ", "").Replace(everyKind)
		r.update(docs(t, edited))
		eventually(t, func() string {
			cm, err := core.ConfigMaps("shop").Get(ctx, "settings", metav1.GetOptions{})
			if err != nil {
				return err.Error()
			}
			secret, err := core.Secrets("shop").Get(ctx, "password", metav1.GetOptions{})
			if err != nil {
				return err.Error()
			}
			return cmp.Diff(cm.Data, map[string]string{"a": "3", "theirs": "x"}) +
				cmp.Diff(secret.Data, map[string][]byte{"old": []byte("old"), "pass": []byte("hunter2")})
		})
	})

	t.Run("a deleted object is recreated", func(t *testing.T) {
		if err := core.ConfigMaps("shop").Delete(ctx, "settings", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		eventually(t, func() string {
			_, err := core.ConfigMaps("shop").Get(ctx, "settings", metav1.GetOptions{})
			if err != nil {
				return err.Error()
			}
			return ""
		})
	})

	t.Run("a rejected edit is a problem until it is undone", func(t *testing.T) {
		r.update(docs(t, strings.Replace(everyKind, "accessModes: [ReadWriteOnce], storageClassName: fast", "accessModes: [ReadWriteMany], storageClassName: fast", 1)))
		eventually(t, func() string {
			got := r.reported()
			for _, want := range []string{"a.yaml:4: PersistentVolumeClaim shop/claim: spec: rejected by the API server: ", "immutable after creation except resources.requests and volumeAttributesClassName for bound claims; the claim has no volume yet"} {
				if !strings.Contains(got, want) {
					return "want " + want + " in: " + got
				}
			}
			return ""
		})
		r.update(docs(t, everyKind))
		eventually(t, r.reported)
	})

	t.Run("a missing namespace appears", func(t *testing.T) {
		const cm = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: c, namespace: later}\n"
		r.update(docs(t, everyKind+cm))
		eventually(t, func() string {
			if got := r.reported(); !strings.HasSuffix(got, "; add a Namespace document of that name") {
				return "got: " + got
			}
			return ""
		})
		if _, err := core.Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "later"}}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		eventually(t, r.reported)
		if _, err := core.ConfigMaps("later").Get(ctx, "c", metav1.GetOptions{}); err != nil {
			t.Error(err)
		}
	})

	t.Run("documents removed while stopped are pruned", func(t *testing.T) {
		foreign := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "foreign", Namespace: "later", Labels: map[string]string{applier.Label: applier.LabelValue}}}
		if _, err := core.ConfigMaps("later").Create(ctx, foreign, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		r.stop()
		r = start(outer, client)
		_, fromNamespace, _ := strings.Cut(everyKind, "kind: Namespace\n")
		r.update(docs(t, "apiVersion: v1\nkind: Namespace\n"+fromNamespace))
		eventually(t, func() string {
			_, err := core.ConfigMaps("later").Get(ctx, "c", metav1.GetOptions{})
			return gone(err)
		})
		eventually(t, func() string {
			_, err := kube.StorageV1().StorageClasses().Get(ctx, "fast", metav1.GetOptions{})
			return gone(err)
		})
		if _, err := core.ConfigMaps("later").Get(ctx, "foreign", metav1.GetOptions{}); err != nil {
			t.Errorf("an object that only carries the label: %v", err)
		}
		if _, err := core.Namespaces().Get(ctx, "shop", metav1.GetOptions{}); err != nil {
			t.Error(err)
		}
	})

	t.Run("an adopted object is released", func(t *testing.T) {
		r.update(docs(t, "apiVersion: v1\nkind: Namespace\nmetadata: {name: later, labels: {mine: \"1\"}}\n"))
		eventually(t, func() string {
			ns, err := core.Namespaces().Get(ctx, "later", metav1.GetOptions{})
			if err != nil {
				return err.Error()
			}
			return cmp.Diff(ns.Labels, map[string]string{"kubernetes.io/metadata.name": "later", "mine": "1", applier.Label: applier.LabelAdopted})
		})
		r.update(nil)
		eventually(t, func() string {
			ns, err := core.Namespaces().Get(ctx, "later", metav1.GetOptions{})
			if err != nil {
				return err.Error()
			}
			if ns.DeletionTimestamp != nil {
				t.Fatal("it is being deleted")
			}
			return cmp.Diff(ns.Labels, map[string]string{"kubernetes.io/metadata.name": "later", "mine": "1"})
		})
	})

	t.Run("a deleted and pruned object returns with its document", func(t *testing.T) {
		r.stop()
		slow := start(t, client)
		const (
			lost   = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: lost}\n"
			marker = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: marker}\n"
		)
		maps := core.ConfigMaps("default")
		there := func(name string) {
			t.Helper()
			eventually(t, func() string {
				if _, err := maps.Get(ctx, name, metav1.GetOptions{}); err != nil {
					return err.Error()
				}
				return ""
			})
		}
		slow.update(docs(t, lost))
		there("lost")
		if err := maps.Delete(ctx, "lost", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		slow.update(docs(t, marker))
		there("marker")
		slow.update(docs(t, lost))
		there("lost")
	})
}

// Before the first Update the documents are unknown, so nothing may be pruned.
func TestNothingBeforeUpdate(t *testing.T) {
	r := start(t, &rest.Config{Host: "unused.invalid"})
	r.stop()
	if n := r.requests.Load(); n != 0 {
		t.Errorf("got %d requests", n)
	}
}

func TestEditReadsOnlyWhatHasChanged(t *testing.T) {
	_, cfg := api(t)
	var reads atomic.Int64
	counted := rest.CopyConfig(cfg)
	counted.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(req *http.Request) (*http.Response, error) {
			isList := strings.HasSuffix(req.URL.Path, "/configmaps") && !req.URL.Query().Has("watch")
			if isList || strings.Contains(req.URL.Path, "/untouched") {
				reads.Add(1)
			}
			return next.RoundTrip(req)
		})
	})
	r, version := start(t, counted), 0
	// The first edits read everything, and so may one on a host that is too busy for the cache.
	testkit.Until(t, "an edit that reads no other object", func() bool {
		version++
		docs := manifest.New().Parse("a.yaml", fmt.Appendf(nil, "{apiVersion: v1, kind: ConfigMap, metadata: {name: untouched}}\n---\n"+
			"{apiVersion: v1, kind: ConfigMap, metadata: {name: edited}, data: {version: v%d}}\n", version)).Documents
		reads.Store(0)
		r.update(docs)
		testkit.Until(t, "the edit", func() bool { return r.IsApplied(docs[1]) })
		return reads.Load() == 0
	})
}
