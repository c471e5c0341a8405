package registries

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDeniedLoginOfAMirrorIsNamed(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	testkit.Must(t, os.WriteFile(file, []byte("expired"), 0o600))
	access, err := Config{
		Mirrors:     []Mirror{{Registry: "reg.example", Endpoints: []Endpoint{{URL: "https://mirror.example"}}}},
		Credentials: []Credential{{Registry: "mirror.example", Username: "node", PasswordFile: file}},
	}.Access()
	testkit.Must(t, err)

	for response, want := range map[string]string{"401 Unauthorized": "images.credentials[0].passwordFile", "429 Too Many Requests": ""} {
		fail := func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			return errors.New(response)
		}
		pull := &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "reg.example/app:1"}, Auth: &runtimeapi.AuthConfig{Password: "the pod's"}}
		err := access.Interceptor(t.TempDir(), "")(t.Context(), "", pull, nil, nil, fail)
		if got := strings.Join(pullerror.DeniedCredentials(err.Error()), ","); got != want {
			t.Errorf("%s: got %v, want it to name %q", response, err, want)
		}
	}
}
