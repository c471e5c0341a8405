package registries

import (
	"strings"
	"testing"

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
