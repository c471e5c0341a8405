package localapi

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
)

func TestConcurrentRequests(t *testing.T) {
	account := func(name string) user.Info { return &user.DefaultInfo{Name: "system:serviceaccount:" + name} }
	users := map[string]user.Info{
		"controller":    componentUser{account("n0:job-controller")},
		"administrator": &user.DefaultInfo{Name: "kubernetes-admin", Groups: []string{user.SystemPrivilegedGroup}},
	}

	cfg := genericapiserver.NewConfig(legacyscheme.Codecs)
	cfg.FeatureGate = utilfeature.DefaultFeatureGate
	cfg.RequestInfoResolver = &request.RequestInfoFactory{}
	cfg.Authorization.Authorizer = authorizerfactory.NewAlwaysAllowAuthorizer()
	cfg.Authentication.Authenticator = authenticator.RequestFunc(func(r *http.Request) (*authenticator.Response, bool, error) {
		name := r.Header.Get("User")
		return &authenticator.Response{User: cmp.Or(users[name], account(name))}, true, nil
	})

	admitted, release := make(chan bool), make(chan struct{})
	s := &Server{dialed: &clientConns{}}
	handler := s.handlerChain(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		admitted <- true
		<-release
	}), cfg)

	var wg sync.WaitGroup
	// occupy sends requests that do not end, and returns how many were admitted before one was rejected.
	occupy := func(method, name string, most int) (count int) {
		for ; count < most; count++ {
			wg.Go(func() {
				r := httptest.NewRequest(method, "/slow", nil)
				r.Header.Set("User", name)
				w := httptest.NewRecorder()
				handler.ServeHTTP(w, r)
				if w.Code != http.StatusOK {
					admitted <- false
				}
			})
			if !<-admitted {
				break
			}
		}
		return count
	}

	for method, limit := range map[string]int{http.MethodGet: 400, http.MethodPost: 200} {
		total := occupy(method, "n0:slow", limit)
		if total != limit/2 || occupy(method, "n0:other", 1) != 0 {
			t.Errorf("%s: one account got %d slots, want %d for its whole namespace", method, total, limit/2)
		}
		for i := range 20 {
			total += occupy(method, fmt.Sprint("n", i+1, ":slow"), limit)
		}
		if total != limit {
			t.Errorf("%s: all namespaces got %d slots, want %d", method, total, limit)
		}
		if got := occupy(method, "controller", 2*limit); got != limit {
			t.Errorf("%s: the node got %d slots, want %d", method, got, limit)
		}
		if occupy(method, "administrator", 1) != 1 {
			t.Errorf("%s: the administrator was rejected", method)
		}
	}

	close(release)
	wg.Wait()
	if occupy(http.MethodPost, "n0:slow", 1) != 1 {
		t.Error("the slots were not released")
	}
	wg.Wait()
}
