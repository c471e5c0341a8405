package helmchart

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func TestProxyRequiresItsToken(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		if got := req.Header.Get("Authorization"); got != "" {
			t.Errorf("the API received the authorization %q", got)
		}
	}))
	defer api.Close()
	target, err := url.Parse(api.URL)
	if err != nil {
		t.Fatal(err)
	}
	for authorization, want := range map[string]int{"": http.StatusUnauthorized, "Bearer other": http.StatusUnauthorized, "Bearer token": http.StatusOK} {
		req, resp := httptest.NewRequest(http.MethodGet, "/api", nil), httptest.NewRecorder()
		req.Header.Set("Authorization", authorization)
		proxyHandler(target, api.Client().Transport, "token").ServeHTTP(resp, req)
		if resp.Code != want {
			t.Errorf("authorization %q: got %d, want %d", authorization, resp.Code, want)
		}
	}
}
