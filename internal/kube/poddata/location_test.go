package poddata

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestFreeFieldsStayInTheirLocation(t *testing.T) {
	for source, want := range map[string]Location{
		`persistentVolumeClaim: {claimName: db}`:                       "claim user/db/part",
		`persistentVolumeClaim: {claimName: a..b}`:                     "claim user/a..b/part",
		`persistentVolumeClaim: {claimName: "../claim shop/db"}`:       "claim user/%2E%2E/claim shop/db/part",
		`persistentVolumeClaim: {claimName: "a/../../hostPath /srv"}`:  "claim user/a/%2E%2E/%2E%2E/hostPath /srv/part",
		`nfs: {server: nas, path: /a/../db}`:                           "NFS export nas:/db/part",
		`nfs: {server: "a/../claim shop/db/", path: /}`:                "NFS export a/%2E%2E/claim shop/db/:/part",
		`csi: {driver: smb, volumeAttributes: {source: //nas/db}}`:     "CSI volume smb source=/nas/db/part",
		`csi: {driver: smb, volumeAttributes: {a: "/../hostPath /b"}}`: "CSI volume smb a=/%2E%2E/hostPath /b/part",
	} {
		var volume corev1.Volume
		if err := yaml.UnmarshalStrict([]byte(source), &volume); err != nil {
			t.Fatal(err)
		}
		if got, _ := locate("user", &volume, "part"); got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}
