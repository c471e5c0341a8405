package helmchart

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	metadatafake "k8s.io/client-go/metadata/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// rejectingHelm prints Helm's error about the claim prod/data.
const rejectingHelm = `#!/bin/sh
echo 'Error: PersistentVolumeClaim "data" in namespace "prod" exists and cannot be imported' >&2
exit 1
`

func TestOnlyTheObjectThatHelmRejectedIsAdopted(t *testing.T) {
	program := filepath.Join(t.TempDir(), "helm")
	testkit.Must(t, os.WriteFile(program, []byte(rejectingHelm), 0o700))
	api := transportFunc(func(req *http.Request) (*http.Response, error) {
		claim := `{"kind": "PersistentVolumeClaim", "metadata": {"namespace": "prod", "name": "` + path.Base(req.URL.Path) + `"}}`
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(claim))}, nil
	})

	for name, c := range map[string]struct {
		reads             []string
		hasRevision, want bool
	}{
		"the claim that Helm has read last": {reads: []string{"other", "data"}, want: true},
		"a claim that Helm has not read":    {},
		"a claim that Helm has accepted":    {reads: []string{"data", "other"}},
		"after hooks may have run":          {reads: []string{"data"}, hasRevision: true},
	} {
		t.Run(name, func(t *testing.T) {
			op := newFixture(t, t.TempDir()).operation(t)
			objects := metadatafake.NewSimpleMetadataClient(metadatafake.NewTestScheme())
			op.metadata = objects
			op.workspace = workspace{program: program, dir: t.TempDir(), masker: helmerror.NewMasker()}
			op.guard = &guard{next: api, command: "install"}
			for _, claim := range c.reads {
				target := "/api/v1/namespaces/prod/persistentvolumeclaims/" + claim
				resp, err := op.guard.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, http.NoBody))
				testkit.Must(t, err)
				resp.Body.Close()
			}
			op.guard.hasRevision.Store(c.hasRevision)

			err := op.helmAdopting(t.Context(), "install")
			if got := len(objects.Actions()) > 0; got != c.want {
				t.Errorf("the adoption has begun: got %t, want %t (error: %v)", got, c.want, err)
			}
		})
	}
}
