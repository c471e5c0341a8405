package registries

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestLookUp(t *testing.T) {
	digest := func(content string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))) }
	image := fmt.Sprintf(`{"config": {"digest": %q}}`, digest("config"))
	index := fmt.Sprintf(`{"manifests": [
		{"digest": %q, "platform": {"os": "linux", "architecture": "other"}},
		{"digest": %q, "platform": {"os": "linux", "architecture": %q}}]}`, digest("other"), digest(image), runtime.GOARCH)
	content := map[string]string{"1": index, digest(index): index, digest(image): image, "page": "<html>"}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		user, _, _ := req.BasicAuth()
		body := content[strings.TrimPrefix(req.URL.Path, "/v2/app/manifests/")]
		switch {
		case req.URL.Path == "/token" && user == "ann":
			fmt.Fprint(w, `{"token": "granted"}`)
		case req.Header.Get("Authorization") != "Bearer granted":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+req.Host+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		case body == "":
			w.WriteHeader(http.StatusNotFound)
		case body == index:
			w.Header().Set("Docker-Content-Digest", digest(body))
			fallthrough
		default:
			fmt.Fprint(w, body)
		}
	}))
	defer server.Close()

	found := Target{Digest: digest(index), IDs: []string{digest("config")}}
	for name, test := range map[string]struct {
		image        string
		present      bool
		anonymous    bool
		capabilities []string
		want         Target
		err          string
	}{
		"through a mirror":             {image: "reg.example/app:1", want: found},
		"on loopback":                  {image: server.Listener.Addr().String() + "/app:1", want: found},
		"a present image":              {image: "reg.example/app:1", present: true, want: Target{Digest: found.Digest}},
		"an unknown tag":               {image: "reg.example/app:2", err: "404 Not Found"},
		"no manifest":                  {image: "reg.example/app:page", err: "decode manifest"},
		"a mirror without credentials": {image: "reg.example/app:1", anonymous: true, err: "401"},
		"an untrusted mirror":          {image: "reg.example/app:1", capabilities: []string{"pull"}, err: "capability resolve"},
	} {
		t.Run(name, func(t *testing.T) {
			access, err := Config{
				Mirrors:         []Mirror{{Registry: "reg.example", Endpoints: []Endpoint{{URL: server.URL, Capabilities: test.capabilities}}}},
				DisableFallback: true, ForwardCredentials: !test.anonymous,
			}.Access()
			if err != nil {
				t.Fatal(err)
			}
			dir := t.TempDir()
			if err := access.WriteHosts(dir); err != nil {
				t.Fatal(err)
			}
			got, err := access.LookUp(t.Context(), dir, Query{
				Image:       test.image,
				Credentials: []*runtimeapi.AuthConfig{{Username: "expired", Password: "p"}, {Username: "ann", Password: "p"}},
				IsPresent:   func(string) bool { return test.present },
			})
			if !cmp.Equal(got, test.want) || !strings.Contains(fmt.Sprint(err), test.err) {
				t.Errorf("got %v, %v, want %v, %q", got, err, test.want, test.err)
			}
		})
	}

	t.Run("a wrong password on loopback", func(t *testing.T) {
		_, err := Access{}.LookUp(t.Context(), t.TempDir(), Query{
			Image:       server.Listener.Addr().String() + "/app:1",
			Credentials: []*runtimeapi.AuthConfig{{Username: "expired", Password: "p"}},
		})
		if got := fmt.Sprint(err); !strings.Contains(got, "401") || strings.Contains(got, "HTTPS client") {
			t.Errorf("got %s, want only the rejection", got)
		}
	})

	t.Run("the owner's own files", func(t *testing.T) {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "_default"), 0o755); err != nil {
			t.Fatal(err)
		}
		_, err := Access{}.LookUp(t.Context(), dir, Query{Image: server.Listener.Addr().String() + "/app:1"})
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("got %v, want ErrUnsupported", err)
		}
	})
}

func TestLookUpFollowsRedirect(t *testing.T) {
	digest := "sha256:" + strings.Repeat("1", 64)
	moved := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if _, _, ok := req.BasicAuth(); ok {
			t.Error("the credentials were sent to another server")
		}
		switch {
		case req.URL.Path == "/token":
			fmt.Fprint(w, `{"token": "anonymous"}`)
		case req.Header.Get("Authorization") != "Bearer anonymous":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+req.Host+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			w.Header().Set("Docker-Content-Digest", digest)
		}
	}))
	defer moved.Close()
	vanity := httptest.NewServer(http.RedirectHandler(moved.URL+"/v2/app/manifests/1", http.StatusTemporaryRedirect))
	defer vanity.Close()

	got, err := Access{}.LookUp(t.Context(), t.TempDir(), Query{
		Image:       vanity.Listener.Addr().String() + "/app:1",
		Credentials: []*runtimeapi.AuthConfig{{Username: "ann", Password: "p"}},
		IsPresent:   func(string) bool { return true },
	})
	if got.Digest != digest || err != nil {
		t.Errorf("got %v, %v, want %s", got, err, digest)
	}
}
