package pullauth

import (
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

// A record under an image's digest still protects the image, and survives pruning.
func TestRecordUnderADigest(t *testing.T) {
	const name, digest, id = "reg.example/app", "reg.example/app@sha256:d", "sha256:1"
	s, err := NewStore(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	access := kubeletconfig.ImagePullCredentials{KubernetesSecrets: []kubeletconfig.ImagePullSecret{{UID: "u", Namespace: "shop", Name: "a", CredentialHash: "h"}}}
	if err := s.Add(digest, name, access); err != nil {
		t.Fatal(err)
	}
	if err := s.Prune([]*runtimeapi.Image{{Id: id, RepoDigests: []string{digest}}}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	for _, names := range [][]string{{name + ":2", digest}, nil} { // then by the ID alone
		record, pulled, err := s.Lookup(name+":2", id, names)
		if err != nil || !pulled || record == nil || len(record.CredentialMapping[name].KubernetesSecrets) != 1 {
			t.Errorf("names %v: got %+v, %v, %v", names, record, pulled, err)
		}
	}
}
