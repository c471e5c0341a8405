package auth

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/endpoints/request"
)

func TestRejectedFrontProxyIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clients, proxies, unknown := newCA(t), newCA(t), newCA(t)
		g, _ := newGuard(t, TrustConfig{})
		g.cfg.Trust.Put(configMap(clients, proxies))
		var log strings.Builder
		g.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		rejected := func(r *http.Request, user, wantLogged string, wantLines int) {
			t.Helper()
			log.Reset()
			r.Header.Set("X-Remote-User", user)
			for range 3 {
				_, err := g.Admit(r, &request.RequestInfo{})
				if !apierrors.IsUnauthorized(err) || strings.Contains(err.Error(), "--proxy-client-cert-file") != (user != "") {
					t.Errorf("got %v", err)
				}
			}
			if got := log.String(); strings.Count(got, "\n") != wantLines || !strings.Contains(got, wantLogged) {
				t.Errorf("want %d lines with %q, got:\n%s", wantLines, wantLogged, got)
			}
		}
		rejected(from(t, unknown, "ann"), "", "", 0)
		rejected(from(t, unknown, "proxy"), "ann", "unknown authority", 1)
		time.Sleep(2 * time.Minute)
		rejected(from(t, proxies, "other"), "ann", "not among the allowed names", 1)
	})
}

func TestStanding(t *testing.T) {
	ca := newCA(t)
	g, _ := newGuard(t, TrustConfig{ClientCAFile: ca.CertFile()})
	for r, want := range map[*http.Request]Standing{
		from(t, nil, ""): Unauthenticated, from(t, newCA(t), "ann"): Unauthenticated,
		from(t, ca, "ann"): Authenticated, from(t, ca, "admin", "system:masters"): Privileged,
	} {
		if got, err := g.Admit(r, &request.RequestInfo{}); got != want {
			t.Errorf("got %v (%v), want %v", got, err, want)
		}
	}
}

func TestAnyImpersonationHeaderIsABadRequest(t *testing.T) {
	ca := newCA(t)
	g, _ := newGuard(t, TrustConfig{ClientCAFile: ca.CertFile()})
	for _, name := range []string{"Impersonate-User", "Impersonate-Group", "Impersonate-Uid", "Impersonate-Extra-Scope"} {
		r := from(t, ca, "admin", "system:masters")
		r.Header.Set(name, "x")
		if _, err := g.Admit(r, &request.RequestInfo{}); !apierrors.IsBadRequest(err) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestSelectorsInReviews(t *testing.T) {
	for _, test := range []struct{ labels, fields, want string }{
		{"", "", `{}`},
		{"a===b", "x", `{}`},
		{"n>1", "", `{}`},
		{"a=b,c notin (d,e),f,!g,n>1", "", `{"labelSelector":{"requirements":[{"key":"a","operator":"In","values":["b"]},` +
			`{"key":"c","operator":"NotIn","values":["d","e"]},{"key":"f","operator":"Exists"},{"key":"g","operator":"DoesNotExist"}]}}`},
		{"", "a==b,c!=", `{"fieldSelector":{"requirements":[{"key":"a","operator":"In","values":["b"]},{"key":"c","operator":"NotIn","values":[""]}]}}`},
	} {
		got, err := json.Marshal(attributesOf(&request.RequestInfo{IsResourceRequest: true, LabelSelector: test.labels, FieldSelector: test.fields}).Resource)
		if string(got) != test.want {
			t.Errorf("%q, %q: got %s (%v), want %s", test.labels, test.fields, got, err, test.want)
		}
	}
}
