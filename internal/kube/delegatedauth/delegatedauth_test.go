package delegatedauth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// fakeAPI accepts the token "valid", and lets ann get any resource.
type fakeAPI struct {
	reviews int
	hang    bool
}

func (f *fakeAPI) receive(ctx context.Context) error {
	if f.reviews++; f.hang {
		<-ctx.Done()
	}
	return ctx.Err()
}

type tokenAPI struct{ *fakeAPI }

func (f tokenAPI) Create(ctx context.Context, r *authenticationv1.TokenReview, _ metav1.CreateOptions) (*authenticationv1.TokenReview, error) {
	r.Status = authenticationv1.TokenReviewStatus{Authenticated: r.Spec.Token == "valid", User: User{Username: "ann"}}
	return r, f.receive(ctx)
}

type accessAPI struct{ *fakeAPI }

func (f accessAPI) Create(ctx context.Context, r *authorizationv1.SubjectAccessReview, _ metav1.CreateOptions) (*authorizationv1.SubjectAccessReview, error) {
	r.Status.Allowed = r.Spec.User == "ann"
	r.Status.Denied = r.Spec.ResourceAttributes.Verb != "get" || len(r.Spec.Extra["scope"]) > 0
	return r, f.receive(ctx)
}

const testCacheSize = 4

func newTestReviewer() (*Reviewer, *fakeAPI) {
	api := &fakeAPI{}
	return NewReviewer(Config{
		Tokens: tokenAPI{api}, Access: accessAPI{api},
		TokenTTL: time.Minute, AllowTTL: time.Minute, DenyTTL: time.Second, CacheSize: testCacheSize,
	}), api
}

func verb(name string) Attributes {
	return Attributes{Resource: &authorizationv1.ResourceAttributes{Verb: name}}
}

func TestAuthenticateToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, api := newTestReviewer()
		check := func(token, wantUser string, wantReviews int) {
			t.Helper()
			api.reviews = 0
			user, err := r.AuthenticateToken(t.Context(), token)
			if user.Username != wantUser || (err != nil) != (wantUser == "") || api.reviews != wantReviews {
				t.Errorf("token %q: got %q, %v after %d reviews; want %q after %d", token, user.Username, err, api.reviews, wantUser, wantReviews)
			}
		}
		check("valid", "ann", 1)
		for i := range 2 * testCacheSize {
			check(fmt.Sprint(i), "", 1)
			check(fmt.Sprint(i), "", 0)
		}
		check("valid", "ann", 0) // not evicted by the invalid tokens
		time.Sleep(time.Minute + 1)
		check("valid", "ann", 1)
	})
}

func TestAuthorize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, api := newTestReviewer()
		check := func(user User, action string, want bool, wantReviews int) {
			t.Helper()
			api.reviews = 0
			got, err := r.Authorize(t.Context(), user, verb(action))
			if err != nil || got.Allowed != want || api.reviews != wantReviews {
				t.Errorf("%v %s: got %v, %v after %d reviews; want %t after %d", user, action, got, err, api.reviews, want, wantReviews)
			}
		}
		ann := User{Username: "ann"}
		check(ann, "get", true, 1)
		check(ann, "delete", false, 1) // Denied overrides Allowed
		check(ann, "delete", false, 0)
		check(User{Username: "bob"}, "get", false, 1)
		check(User{Username: "ann", Extra: map[string]authenticationv1.ExtraValue{"scope": {"none"}}}, "get", false, 1)
		time.Sleep(time.Second + 1)
		check(ann, "get", true, 0)
		check(ann, "delete", false, 1)
	})
}

func TestFailedReviewIsNotCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, api := newTestReviewer()
		for name, review := range map[string]func() (bool, error){
			"token": func() (bool, error) {
				user, err := r.AuthenticateToken(t.Context(), "valid")
				return user.Username != "", err
			},
			"access": func() (bool, error) {
				decision, err := r.Authorize(t.Context(), User{Username: "ann"}, verb("get"))
				return decision.Allowed, err
			},
		} {
			api.hang = true
			start := time.Now()
			if ok, err := review(); ok || !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != ReviewTimeout {
				t.Errorf("%s: got %t, %v after %s; want a timeout after %s", name, ok, err, time.Since(start), ReviewTimeout)
			}
			api.hang = false
			if ok, err := review(); !ok || err != nil {
				t.Errorf("%s after recovery: got %t, %v", name, ok, err)
			}
		}
	})
}

func TestCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := NewCache[string](testCacheSize), []byte("key")
		c.Put(key, "one", 0)
		if got, ok := c.Get(key); ok {
			t.Errorf("without a TTL: %q", got)
		}
		c.Put(key, "one", time.Minute)
		time.Sleep(time.Minute)
		if got, ok := c.Get(key); !ok || got != "one" {
			t.Errorf("at the end of the TTL: %q, %t", got, ok)
		}
		time.Sleep(time.Nanosecond)
		if got, ok := c.Get(key); ok {
			t.Errorf("past the TTL: %q", got)
		}
		for i := range 3 * testCacheSize {
			c.Put(fmt.Append(nil, i), "", time.Hour)
		}
		if got := len(c.entries.Keys()); got != testCacheSize {
			t.Errorf("%d entries, want %d", got, testCacheSize)
		}
	})
}

func TestBearerToken(t *testing.T) {
	for header, want := range map[string]string{"": "", "Bearer": "", "Bearer ": "", "Basic x": "", "Bearer x": "x", " bEARER x ": "x"} {
		if got := BearerToken(http.Header{"Authorization": {header}}); got != want {
			t.Errorf("BearerToken(%q) = %q, want %q", header, got, want)
		}
	}
}
