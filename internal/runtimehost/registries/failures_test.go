package registries

import (
	"fmt"
	"strings"
	"testing"

	"github.com/distribution/reference"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestPullErrorNamesTheSetting(t *testing.T) {
	for cause, want := range map[string]string{
		"http: server gave HTTP response to HTTPS client": `{registry: "nas:5000", endpoints: [{url: "http://nas:5000"}]} to images.mirrors`,
		"x509: certificate signed by unknown authority":   "caFile under images.mirrors",
	} {
		cause = `failed to do request: Head "https://nas:5000/v2/app/manifests/1": ` + cause
		got := status.Convert(withRemedy(status.Error(codes.Unavailable, cause), "nas:5000"))
		if got.Code() != codes.Unavailable || !strings.HasPrefix(got.Message(), cause) || !strings.Contains(got.Message(), want) {
			t.Errorf("got %v, want %q after %q", got, want, cause)
		}
	}
}

func TestFailuresOfOtherPullsAreIgnored(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	for name, version := range map[string]string{"postgres:17": "17", "postgres:17@" + digest: digest} {
		image, err := reference.ParseDockerRef(name)
		if err != nil {
			t.Fatal(err)
		}
		for url, want := range map[string]bool{
			"https://registry-1.docker.io/v2/library/postgres/manifests/VERSION":        true,
			"https://mirror.test/v2/hub/library/postgres/manifests/VERSION?ns=REDACTED": true,
			"https://user.test/v2/library/postgres/manifests/VERSION":                   false,
			"https://mirror.test/v2/library/postgres/manifests/other?ns=REDACTED":       false,
		} {
			line := fmt.Sprintf(`msg="fetch failed after status: 404 manifest unknown" host=a url=%q`, strings.ReplaceAll(url, "VERSION", version))
			if host, _ := parseFailure(line, image); (host != "") != want {
				t.Errorf("%s: %s counts: got %t, want %t", name, url, !want, want)
			}
		}
	}
}
