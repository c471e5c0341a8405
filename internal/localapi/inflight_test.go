package localapi

import (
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

func TestRequesterOccupiesOnlyItsOwnSlots(t *testing.T) {
	account := func(name string) user.Info { return &user.DefaultInfo{Name: "system:serviceaccount:" + name} }
	users := map[string]user.Info{
		"slow pod":        account("kube-system:slow"),
		"same namespace":  account("kube-system:other"),
		"other namespace": account("web:slow"),
		"controller":      componentUser{account("kube-system:job-controller")},
		"kubelet":         &user.DefaultInfo{Name: NodeUser("n1"), Groups: []string{user.NodesGroup}},
	}

	cfg := genericapiserver.NewConfig(legacyscheme.Codecs)
	cfg.MaxMutatingRequestsInFlight = 1
	cfg.FeatureGate = utilfeature.DefaultFeatureGate
	cfg.RequestInfoResolver = &request.RequestInfoFactory{}
	cfg.Authorization.Authorizer = authorizerfactory.NewAlwaysAllowAuthorizer()
	cfg.Authentication.Authenticator = authenticator.RequestFunc(func(r *http.Request) (*authenticator.Response, bool, error) {
		return &authenticator.Response{User: users[r.Header.Get("User")]}, true, nil
	})

	entered, release := make(chan struct{}), make(chan struct{})
	handler := handlerChain(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("User") == "slow pod" {
			close(entered)
			<-release
		}
	}), cfg)
	post := func(name string) int {
		r := httptest.NewRequest(http.MethodPost, "/write", nil)
		r.Header.Set("User", name)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return w.Code
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(release)
	wg.Go(func() { post("slow pod") })
	<-entered

	for name, want := range map[string]int{
		"same namespace":  http.StatusTooManyRequests,
		"other namespace": http.StatusOK,
		"controller":      http.StatusOK,
		"kubelet":         http.StatusOK,
	} {
		if got := post(name); got != want {
			t.Errorf("%s: got status %d, want %d", name, got, want)
		}
	}
}
