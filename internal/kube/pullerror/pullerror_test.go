package pullerror

import (
	"errors"
	"strings"
	"testing"
	"time"
)

const (
	resolving   = `pull "reg.example/app:1": rpc error: code = Unknown desc = failed to resolve reference "reg.example/app:1": `
	status      = resolving + "unexpected status from HEAD request to https://reg.example/v2/app/manifests/1: "
	notFound    = resolving + "reg.example/app:1: not found"
	unreachable = resolving + `failed to do request: Head "https://reg.example:404/v2/app/manifests/1": dial tcp 192.0.2.1:404: connect: connection refused`
	interrupted = "failed to copy: read tcp 192.0.2.2:401->192.0.2.1:443: read: connection reset by peer"
)

func TestIsRejection(t *testing.T) {
	for message, want := range map[string]bool{
		status + "401 Unauthorized": true,
		status + "403 Forbidden":    true,
		notFound:                    true,
		resolving + "pull access denied, repository does not exist or may require authorization: authorization failed: no basic auth credentials": true,
		"reading manifest 1 in reg.example/app: manifest unknown":                                                                                 true,
		"reading manifest 1 in reg.example/app: unauthorized: login is missing":                                                                   true,

		status + "429 Too Many Requests":      false,
		status + "500 Internal Server Error":  false,
		status + "503 Service Unavailable":    false,
		unreachable:                           false,
		interrupted:                           false,
		"open /etc/ca.pem: permission denied": false,
	} {
		if got := IsRejection(errors.New(message)); got != want {
			t.Errorf("%s: got %t, want %t", message, got, want)
		}
	}
}

func TestOnlyTheRegistryRejects(t *testing.T) {
	for _, tc := range []struct {
		message, mirror, registry string
		want                      bool
	}{
		{notFound, "500 Internal Server Error", "404 Not Found", true},
		{notFound, "500 Internal Server Error", "401 Unauthorized; try to log in", true},
		{notFound, "404 Not Found", "connect: connection refused", false},
		{status + "429 Too Many Requests", "404 Not Found", "429 Too Many Requests", false},
		{interrupted, "404 Not Found", "404 Not Found", false},
	} {
		message := WithEndpoints(tc.message, []Endpoint{{"mirror.example", tc.mirror}, {"reg.example", tc.registry}})
		if got := IsRejection(errors.New(message)); got != tc.want {
			t.Errorf("%s: got %t, want %t", message, got, tc.want)
		}
	}
}

func TestBackoffSparesTheRateLimit(t *testing.T) {
	const window, allowance = 6 * time.Hour, 100
	for _, message := range []string{status + "429 Too Many Requests", "reading manifest 1 in reg.example/app: toomanyrequests: wait"} {
		for range 1000 { // The delays are random.
			attempts := 0
			for elapsed := time.Duration(0); elapsed <= window; elapsed += Backoff(attempts, errors.New(message)) {
				attempts++
			}
			if attempts >= allowance/4 {
				t.Fatalf("%s: got %d attempts in %v", message, attempts, window)
			}
		}
	}
}

func TestBackoffStaysShortWithoutARateLimit(t *testing.T) {
	for _, message := range []string{
		unreachable, interrupted, notFound, status + "401 Unauthorized", status + "503 Service Unavailable",
		"no match for platform in manifest: not found", "reg.example:429/app:429: not found", "short read: expected 429 bytes",
		`Container image "app:1" is not present with pull policy of Never`,
	} {
		if got := Backoff(100, errors.New(message)); got > maxBackoff {
			t.Errorf("%s: got %v, want at most %v", message, got, maxBackoff)
		}
	}
}

func TestMayBeBrief(t *testing.T) {
	for message, want := range map[string]bool{
		status + "429 Too Many Requests":                        true,
		status + "502 Bad Gateway":                              true,
		status + "503 Service Unavailable":                      true,
		`GET "https://a/token": response status code 503: down`: true,
		resolving + `Head "https://reg.example/v2/": EOF`:       true,
		interrupted:                 true,
		status + "401 Unauthorized": false,
		unreachable:                 false,
		WithEndpoints(notFound, []Endpoint{{"mirror.example", "503 Service Unavailable"}, {"reg.example", "404 Not Found"}}): false,
	} {
		if got := MayBeBrief(errors.New(message)); got != want {
			t.Errorf("%s: got %t, want %t", message, got, want)
		}
	}
}

func TestDeniedCredentials(t *testing.T) {
	const origin = "images.credentials[0].passwordFile"
	for message, want := range map[string]string{
		status + "401 Unauthorized": origin,
		resolving + "failed to authorize: failed to fetch oauth token: unexpected status: 403 Forbidden": origin,
		`GET "https://reg.example/token": response status code 403: Forbidden`:                           origin,
		status + "429 Too Many Requests": "",
		notFound:                         "",
		interrupted:                      "",
	} {
		err := WithCredentials(errors.New(message), origin)
		if got := strings.Join(DeniedCredentials(errors.Join(err, err).Error()), ","); got != want {
			t.Errorf("%s: got %q, want %q", message, got, want)
		}
		if IsRejection(err) != IsRejection(errors.New(message)) {
			t.Errorf("%s: the note changes whether it is a rejection", message)
		}
	}
}
