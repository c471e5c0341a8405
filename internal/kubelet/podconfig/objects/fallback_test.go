package objects

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// stored is a checkpoint with ConfigMap ns/a, a token and a service.
type stored struct{ damaged error }

func (k stored) Object(ref podvolumes.Ref) (runtime.Object, error) {
	if k.damaged != nil || ref.Name != "a" {
		return nil, cmpOr(k.damaged, fs.ErrNotExist)
	}
	return &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "a"}, Data: map[string]string{"k": "kept"}}, nil
}

func (k stored) Token(_, account string, _ *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	if account != "default" {
		return nil, fs.ErrNotExist
	}
	return &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{Token: "kept"}}, nil
}

func (k stored) Services(namespace string) ([]*v1.Service, error) {
	if namespace != "ns" {
		return nil, fs.ErrNotExist
	}
	return []*v1.Service{{ObjectMeta: metav1.ObjectMeta{Name: "kept"}}}, nil
}

func cmpOr(err, other error) error {
	if err != nil {
		return err
	}
	return other
}

// withCheckpoint runs body in a bubble with a Store that has a checkpoint. API requests fail with
// down until that is nil.
func withCheckpoint(t *testing.T, down error, checkpoint checkpoint, body func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, api: fakewatch.NewClientset(), calls: map[string]int{}, down: down}
		w.api.PrependReactor("*", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
			err := w.count(action)
			if err == nil && action.GetSubresource() == "token" {
				return true, &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{Token: "live"}}, nil
			}
			return err != nil, nil, err
		})
		w.store = New(Config{Client: kubeapitest.Client(w.api), Log: slog.New(slog.DiscardHandler), Checkpoint: checkpoint})
		w.store.Subscribe(func(uid types.UID) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.changed = append(w.changed, uid)
		})
		stop := testkit.Run(t, w.store.Run)
		body(t, w)
		stop()
	})
}

// hanging is a transport that never responds.
type hanging struct{}

func (hanging) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func values(t *testing.T, s *Store) (configMap, token string, services int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	cm, err := s.GetConfigMap(ctx, "ns", "a")
	if err != nil {
		configMap = err.Error()
	} else {
		configMap = cm.Data["k"]
	}
	request, err := s.Token(ctx, "ns", "default", &authenticationv1.TokenRequest{})
	if err != nil {
		token = err.Error()
	} else {
		token = request.Status.Token
	}
	list, _ := s.Services(ctx, "ns")
	return configMap, token, len(list)
}

func wantValues(t *testing.T, s *Store, configMap, token string, services int) {
	t.Helper()
	type result struct {
		ConfigMap, Token string
		Services         int
	}
	var got result
	got.ConfigMap, got.Token, got.Services = values(t, s)
	if diff := cmp.Diff(result{configMap, token, services}, got); diff != "" {
		t.Errorf("values (-want +got):\n%s", diff)
	}
}

// TestFallback checks that stored objects are served while the API server is unavailable, and only
// until it responds.
func TestFallback(t *testing.T) {
	for name, down := range map[string]error{
		"refused": errors.New("connection refused"), "unavailable": apierrors.NewServiceUnavailable("starting"), "broken": apierrors.NewInternalError(errors.New("etcd")),
	} {
		t.Run(name, func(t *testing.T) {
			withCheckpoint(t, down, stored{}, func(t *testing.T, w *world) {
				w.store.Acquire(podOf("p", "a", "b"))
				wantValues(t, w.store, "kept", "kept", 1)
				if _, err := w.store.GetConfigMap(t.Context(), "ns", "b"); err == nil || apierrors.IsNotFound(err) {
					t.Errorf("an object that was not stored: %v", err)
				}
				if seen := w.store.Seen(); len(seen) != 0 {
					t.Errorf("a stored object counts as seen: %v", seen)
				}
				w.notified()
				w.fail(nil)
				w.put("a", "2", false)
				time.Sleep(time.Minute)
				wantValues(t, w.store, "2", "live", 0) // the API is back
				if n := len(w.notified()); n == 0 {
					t.Error("no user was notified of the change")
				}
				if seen := w.store.Seen(); seen[podvolumes.Ref{Kind: podvolumes.RefConfigMap, Namespace: "ns", Name: "a"}] == nil || len(seen) != 2 {
					t.Errorf("seen: %v", seen)
				}
				if _, _, ok := w.store.SeenServices("ns"); !ok {
					t.Error("services are not seen")
				}
				if got := w.store.Tokens()[checkpointfile.TokenKey("ns", "default", &authenticationv1.TokenRequest{})]; got == nil || got.Status.Token != "live" {
					t.Errorf("tokens: %v", w.store.Tokens())
				}
				w.fail(down) // unavailable again: the cached version wins
				time.Sleep(time.Minute)
				if cm, _, _ := values(t, w.store); cm != "2" {
					t.Errorf("away again: %s", cm)
				}
			})
		})
	}
}

// TestFallbackNeverOverrules checks that an API response wins over the checkpoint, even if it is an
// error.
func TestFallbackNeverOverrules(t *testing.T) {
	t.Run("not there", func(t *testing.T) {
		withCheckpoint(t, nil, stored{}, func(t *testing.T, w *world) {
			w.store.Acquire(podOf("p", "a"))
			if _, err := w.store.GetConfigMap(t.Context(), "ns", "a"); !apierrors.IsNotFound(err) {
				t.Errorf("got %v, want not found", err)
			}
		})
	})
	resource := schema.GroupResource{Resource: "x"}
	for name, down := range map[string]error{
		"forbidden": apierrors.NewForbidden(resource, "x", nil), "not found": apierrors.NewNotFound(resource, "x"), "unauthorized": apierrors.NewUnauthorized("x"),
	} {
		t.Run(name, func(t *testing.T) {
			withCheckpoint(t, down, stored{}, func(t *testing.T, w *world) {
				w.store.Acquire(podOf("p", "a"))
				switch cm, token, services := values(t, w.store); {
				case cm == "kept":
					t.Error("the ConfigMap came from the checkpoint")
				case token == "kept":
					t.Error("the token came from the checkpoint")
				case services != 0:
					t.Errorf("services: got %v, want 0", services)
				}
			})
		})
	}
}

// TestFallbackIsQuick checks that readers do not wait long for a server that hangs.
func TestFallbackIsQuick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, err := kubernetes.NewForConfig(&rest.Config{Host: "http://192.0.2.1", Transport: hanging{}})
		if err != nil {
			t.Fatal(err)
		}
		s := New(Config{Client: kubeapitest.Client(client), Log: slog.New(slog.DiscardHandler), Checkpoint: stored{}})
		testkit.Run(t, s.Run)
		s.Acquire(podOf("p", "a"))
		began := time.Now()
		wantValues(t, s, "kept", "kept", 1)
		if took := time.Since(began); took > 6*time.Second { // three short timeouts
			t.Errorf("took %v", took)
		}
		s.Release("p")
		if cm, _, _ := values(t, s); cm != "kept" {
			t.Errorf("without a user: %s", cm)
		}
	})
}

// TestFallbackWithoutUser checks that the checkpoint also serves objects that are not acquired: a
// PersistentVolume is read before its users are known.
func TestFallbackWithoutUser(t *testing.T) {
	withCheckpoint(t, errors.New("connection refused"), stored{}, func(t *testing.T, w *world) {
		if cm, err := w.store.GetConfigMap(t.Context(), "ns", "a"); err != nil || cm.Data["k"] != "kept" {
			t.Errorf("got %v, %v", cm, err)
		}
		if _, err := w.store.GetConfigMap(t.Context(), "ns", "b"); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("an object that was never stored: %v", err)
		}
	})
	withCheckpoint(t, nil, stored{}, func(t *testing.T, w *world) {
		if _, err := w.store.GetConfigMap(t.Context(), "ns", "a"); !apierrors.IsNotFound(err) {
			t.Errorf("got %v, want not found", err)
		}
	})
}

// TestFallbackIsDamaged checks that the error includes both causes.
func TestFallbackIsDamaged(t *testing.T) {
	down := errors.New("connection refused")
	withCheckpoint(t, down, stored{checkpointfile.ErrDamaged}, func(t *testing.T, w *world) {
		w.store.Acquire(podOf("p", "a"))
		_, err := w.store.GetConfigMap(t.Context(), "ns", "a")
		if !errors.Is(err, down) || !errors.Is(err, checkpointfile.ErrDamaged) {
			t.Errorf("got %v", err)
		}
	})
}
