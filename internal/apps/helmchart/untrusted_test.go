package helmchart

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
	metadatafake "k8s.io/client-go/metadata/fake"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// shop is the release of a HelmChart that begins with header.
var shop = types.NamespacedName{Namespace: "kube-system", Name: "shop"}

// The further labels of the node's own revisions, and of a user's imitations.
var (
	ownLabels    = labels.Set{originLabel: originCreated}
	forgedLabels = labels.Set{originLabel: originCreated, helmrecord.UntrustedLabel: ""}
)

// storedRevision returns the Secret of a revision that has one Deployment.
func storedRevision(t *testing.T, release string, number int, status string, further labels.Set) *corev1.Secret {
	t.Helper()
	data, err := helmrecord.Encode(content{Manifest: "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}}"})
	testkit.Must(t, err)
	all := labels.Set{"owner": "helm", "name": release, "version": strconv.Itoa(number), "status": status}
	maps.Copy(all, further)
	return &corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: shop.Namespace, Name: fmt.Sprintf("%s%s.v%d", helmrecord.NamePrefix, release, number), Labels: all},
		Data:       map[string][]byte{"release": data},
	}
}

// A fixture is a Controller without Helm, whose API has only revisions.
type fixture struct {
	*Controller
	// applierRequests counts the requests of the applier, with which each Helm command begins.
	applierRequests atomic.Int32
}

func newFixture(t *testing.T, stateDir string, revisions ...*corev1.Secret) *fixture {
	t.Helper()
	f := &fixture{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		f.applierRequests.Add(1)
		if req.URL.Path != "/api/v1/namespaces/kube-system" {
			http.NotFound(w, req)
			return
		}
		w.Header().Set("Content-Type", runtime.ContentTypeJSON)
		fmt.Fprint(w, `{"apiVersion": "v1", "kind": "Namespace"}`)
	}))
	t.Cleanup(server.Close)

	api := &rest.Config{Host: server.URL}
	log := slog.New(slog.DiscardHandler)
	objects, err := applier.New(applier.Config{API: api, Log: log})
	testkit.Must(t, err)
	f.Controller, err = New(Config{
		API: api, Applier: objects, Parser: parser, Log: log,
		FindHelm:  func() (string, error) { return "", errors.New("no Helm") },
		CacheDir:  filepath.Join(stateDir, "charts"),
		StateFile: filepath.Join(stateDir, "releases.json"),
		Report:    func([]manifest.Problem, []health.Problem) {},
	})
	testkit.Must(t, err)
	t.Cleanup(f.running.Wait)

	var secrets, metadata []runtime.Object
	for _, secret := range revisions {
		secrets = append(secrets, secret)
		metadata = append(metadata, &metav1.PartialObjectMetadata{TypeMeta: secret.TypeMeta, ObjectMeta: secret.ObjectMeta})
	}
	metadataScheme := metadatafake.NewTestScheme()
	testkit.Must(t, metav1.AddMetaToScheme(metadataScheme))
	f.core = fake.NewClientset(secrets...).CoreV1()
	f.secrets = metadatafake.NewSimpleMetadataClient(metadataScheme, metadata...).Resource(corev1.SchemeGroupVersion.WithResource("secrets"))
	return f
}

// reconcile runs one round, with or without the document of shop, and returns the step that it has started for shop.
func (f *fixture) reconcile(t *testing.T, hasDocument bool) step {
	t.Helper()
	var docs []manifest.Document
	if hasDocument {
		docs = parse(t, header+"  chart: oci://registry.example/shop\n")
	}
	f.Update(docs, map[string]Goal{shop.String(): {Frozen: true}}, true)
	r := &round{Controller: f.Controller, desired: f.desired.Load(), now: time.Now()}
	testkit.Must(t, r.reconcile(t.Context()))
	if state := f.releases[shop]; state != nil {
		return state.step
	}
	return stepNone
}

func (f *fixture) operation(t *testing.T) *operation {
	t.Helper()
	op := &operation{Controller: f.Controller, release: shop, chart: &chart{}}
	var err error
	op.history, err = op.reread(t.Context())
	testkit.Must(t, err)
	return op
}

func TestOnlyManagedReleasesAreRemoved(t *testing.T) {
	own := storedRevision(t, "shop", 1, statusDeployed, ownLabels)

	t.Run("labels alone", func(t *testing.T) {
		if got := newFixture(t, t.TempDir(), own).reconcile(t, false); got != stepNone {
			t.Errorf("got step %q, want none", got)
		}
	})
	t.Run("the document is removed while the agent is stopped", func(t *testing.T) {
		dir := t.TempDir()
		newFixture(t, dir, own).reconcile(t, true)
		if got := newFixture(t, dir, own).reconcile(t, false); got != stepUninstall {
			t.Errorf("got step %q, want %q", got, stepUninstall)
		}
	})
	t.Run("the caller remembers the release", func(t *testing.T) {
		f := newFixture(t, t.TempDir(), own)
		f.Remember(shop.String())
		if got := f.reconcile(t, false); got != stepUninstall {
			t.Errorf("got step %q, want %q", got, stepUninstall)
		}
	})
	for name, left := range map[string][]*corev1.Secret{
		"its name is used again after the removal": nil,
		"it is relabelled after it was left alone": {storedRevision(t, "shop", 1, statusDeployed, labels.Set{originLabel: originAdopted})},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			newFixture(t, dir, own).reconcile(t, true)
			newFixture(t, dir, left...).reconcile(t, false)
			if got := newFixture(t, dir, own).reconcile(t, false); got != stepNone {
				t.Errorf("got step %q, want none", got)
			}
		})
	}
}

func TestReleaseThatStaysIsLeftToItsUsers(t *testing.T) {
	dir := t.TempDir()
	revisions := []*corev1.Secret{
		storedRevision(t, "shop", 1, statusSuperseded, ownLabels),
		storedRevision(t, "shop", 2, statusDeployed, labels.Set{originLabel: originCreated, exemptLabel: "false"}),
	}
	// The API needs the result after a restart too, before the first reconcile.
	first := newFixture(t, dir, revisions...)
	first.reconcile(t, true)
	f := newFixture(t, dir, revisions...)
	if !first.Manages(shop) || !f.Manages(shop) {
		t.Fatal("a release with a document is not managed")
	}

	f.reconcile(t, false)
	if f.Manages(shop) {
		t.Error("the release is managed after the removal of its document")
	}

	// A user's upgrade takes the last revision out of the trusted history, and each start remembers the release.
	testkit.Must(t, f.secrets.Namespace(shop.Namespace).Delete(t.Context(), revisions[1].Name, metav1.DeleteOptions{}))
	f.Remember(shop.String())
	if got := f.reconcile(t, false); got != stepNone {
		t.Errorf("got step %q, want none", got)
	}
}

func TestUntrustedReleaseOwnsOnlyInItsNamespace(t *testing.T) {
	f := newFixture(t, t.TempDir(),
		storedRevision(t, "owners", 1, statusDeployed, nil),
		storedRevision(t, "users", 1, statusDeployed, forgedLabels),
		storedRevision(t, "removed", 1, statusSuperseded, nil), storedRevision(t, "removed", 2, statusUninstalled, forgedLabels))
	for _, c := range []struct {
		release, namespace string
		want               bool
	}{
		{"owners", shop.Namespace, true},
		{"owners", "other", true},
		{"owners", "", true},
		{"users", shop.Namespace, true},
		{"users", "other", false},
		{"users", "", false},
		{"removed", shop.Namespace, false},
		{"absent", shop.Namespace, false},
	} {
		got, err := f.canOwn(t.Context(), types.NamespacedName{Namespace: shop.Namespace, Name: c.release}, c.namespace)
		if got != c.want || err != nil {
			t.Errorf("release %s in namespace %q: got %t, %v, want %t", c.release, c.namespace, got, err, c.want)
		}
	}
}

func TestResultsOfTestsAreIgnored(t *testing.T) {
	test := hook{Kind: "Pod", Name: "check", Events: []string{"test"}}
	test.LastRun.Phase = "Failed"
	secret := storedRevision(t, "shop", 1, statusDeployed, ownLabels)
	var err error
	secret.Data["release"], err = helmrecord.Encode(content{Hooks: []hook{test}})
	testkit.Must(t, err)

	op := newFixture(t, t.TempDir(), secret).operation(t)
	c, err := op.contentOf(t.Context(), op.history.last())
	testkit.Must(t, err)
	if got := c.startedHook(); got != "" {
		t.Errorf("%s counts as started", got)
	}
}

func TestUntrustedRevisionsAreIgnored(t *testing.T) {
	forged := storedRevision(t, "shop", 2, statusDeployed, forgedLabels)
	op := newFixture(t, t.TempDir(), storedRevision(t, "shop", 1, statusDeployed, ownLabels), forged).operation(t)
	if got := op.history.last().number; got != 1 {
		t.Errorf("got revision %d as the last, want 1", got)
	}
	if _, err := op.contentOf(t.Context(), revision{secret: forged.Name}); err == nil {
		t.Error("the content of an untrusted revision was read")
	}
}

func TestUntrustedRevisionsAreDeleted(t *testing.T) {
	f := newFixture(t, t.TempDir(),
		storedRevision(t, "shop", 1, statusDeployed, ownLabels), storedRevision(t, "shop", 2, statusFailed, forgedLabels),
		storedRevision(t, "users", 1, statusDeployed, forgedLabels))
	f.reconcile(t, true)
	testkit.Must(t, f.deleteIfUntrusted(t.Context(), shop.Namespace, helmrecord.NamePrefix+"shop.v1"))

	list, err := f.secrets.List(t.Context(), metav1.ListOptions{})
	testkit.Must(t, err)
	got := map[string]bool{}
	for _, secret := range list.Items {
		got[strings.TrimPrefix(secret.Name, helmrecord.NamePrefix)] = true
	}
	if diff := cmp.Diff(map[string]bool{"shop.v1": true, "users.v1": true}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRevisionsBeforeAnAdoptionAreNotApplied(t *testing.T) {
	f := newFixture(t, t.TempDir(), storedRevision(t, "shop", 1, statusDeployed, nil), storedRevision(t, "shop", 2, statusFailed, nil))
	op := f.operation(t)

	var objects objectState
	testkit.Must(t, (&round{Controller: f.Controller}).loadObjects(t.Context(), op, &objects))
	if len(objects.keys) > 0 {
		t.Errorf("the node would create %v", objects.keys)
	}

	testkit.Must(t, op.adoptUnfinished(t.Context()))
	if f.applierRequests.Load() > 0 {
		t.Error("the node has begun a rollback to the failed revision")
	}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

func TestGuardHidesUntrustedRevisions(t *testing.T) {
	const path = "/api/v1/namespaces/kube-system/secrets"
	encode := func(secret *corev1.Secret) string {
		data, err := runtime.Encode(protobuf.NewSerializer(scheme.Scheme, scheme.Scheme), secret)
		testkit.Must(t, err)
		return string(data)
	}
	own, forged := storedRevision(t, "shop", 1, statusDeployed, ownLabels), storedRevision(t, "shop", 2, statusDeployed, forgedLabels)
	stored := map[string]string{path + "/" + own.Name: encode(own), path + "/" + forged.Name: encode(forged)}

	var selector string
	g := &guard{
		deletion: applier.HelmDeletion{Release: shop},
		revision: 2,
		deleteIfUntrusted: func(_ context.Context, _, name string) error {
			delete(stored, path+"/"+name)
			return nil
		},
		next: transportFunc(func(req *http.Request) (*http.Response, error) {
			selector = req.URL.Query().Get("labelSelector")
			code := http.StatusOK
			if req.Method == http.MethodPost && stored[path+"/"+forged.Name] != "" {
				code = http.StatusConflict
			}
			return &http.Response{StatusCode: code, Body: io.NopCloser(strings.NewReader(stored[req.URL.Path]))}, nil
		}),
	}
	expect := func(method, target, body string, want int) {
		t.Helper()
		resp, err := g.RoundTrip(httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(body)))
		testkit.Must(t, err)
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s %s: got status %d, want %d", method, target, resp.StatusCode, want)
		}
	}

	expect(http.MethodGet, path+"?labelSelector=owner%3Dhelm", "", http.StatusOK)
	if selector != helmrecord.TrustedSelector {
		t.Errorf("got selector %q, want %q", selector, helmrecord.TrustedSelector)
	}
	expect(http.MethodGet, path+"/"+own.Name, "", http.StatusOK)
	expect(http.MethodGet, path+"/"+forged.Name, "", http.StatusNotFound)
	expect(http.MethodPost, path, encode(storedRevision(t, "shop", 2, "pending-upgrade", ownLabels)), http.StatusOK)
}

func TestStatusLabelFollowsTheContent(t *testing.T) {
	secret := storedRevision(t, "shop", 1, statusDeployed, ownLabels)
	release, err := helmrecord.Encode(map[string]any{"info": map[string]any{"status": statusFailed}})
	testkit.Must(t, err)
	secret.Data["release"] = release
	body, err := runtime.Encode(protobuf.NewSerializer(scheme.Scheme, scheme.Scheme), secret)
	testkit.Must(t, err)

	var stored corev1.Secret
	g := &guard{deletion: applier.HelmDeletion{Release: shop}, revision: 1, next: transportFunc(func(req *http.Request) (*http.Response, error) {
		sent, err := io.ReadAll(req.Body)
		testkit.Must(t, err)
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, runtime.DecodeInto(scheme.Codecs.UniversalDeserializer(), sent, &stored)
	})}
	resp, err := g.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/api/v1/namespaces/kube-system/secrets/"+secret.Name, strings.NewReader(string(body))))
	testkit.Must(t, err)
	resp.Body.Close()
	if got := stored.Labels["status"]; got != statusFailed {
		t.Errorf("got the label %q, want %q", got, statusFailed)
	}
}
