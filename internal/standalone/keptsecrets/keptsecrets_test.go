package keptsecrets

import (
	"bytes"
	"encoding/base64"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func secret(namespace, name, password string) *corev1.Secret {
	return &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: "old"}, Data: map[string][]byte{"password": []byte(password)}}
}

func TestSecretsReachTheNextNode(t *testing.T) {
	ofChart, ofFile, token := secret("hosted", "chart", "1"), secret("db", "file", "2"), secret("db", "token", "3")
	ofChart.Labels = map[string]string{"app.kubernetes.io/managed-by": "Helm"}
	ofChart.Annotations = map[string]string{"meta.helm.sh/release-name": "vault", "meta.helm.sh/release-namespace": "hosted"}
	ofFile.Labels = map[string]string{applier.Label: applier.LabelValue}
	token.Type = corev1.SecretTypeServiceAccountToken
	claims := []*corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Namespace: "db"}}}

	dir := t.TempDir()
	path, keyFile := filepath.Join(dir, "kept.json"), filepath.Join(dir, "key")
	testkit.Must(t, keyring.Create(keyFile))
	testkit.Must(t, add(path, needed([]*corev1.Secret{secret("db", "operator", "outdated"), secret("db", "earlier", "4")}, claims), ""))
	testkit.Must(t, add(path, needed([]*corev1.Secret{ofChart, ofFile, token, secret("db", "operator", "5"), secret("web", "no-data", "6")}, claims), keyFile))
	if data, _ := os.ReadFile(path); !bytes.Contains(data, []byte(base64.StdEncoding.EncodeToString([]byte(keyring.Prefix)))) {
		t.Errorf("the Secrets of an encrypted store are not encrypted: %s", data)
	}

	client := fake.NewClientset().CoreV1()
	testkit.Must(t, Restore(t.Context(), path, client))
	list, err := client.Secrets("").List(t.Context(), metav1.ListOptions{})
	testkit.Must(t, err)
	got := map[string]string{}
	for _, s := range list.Items {
		got[s.Name] = string(s.Data["password"]) + string(s.UID)
	}
	if diff := cmp.Diff(got, map[string]string{"chart": "1", "earlier": "4", "operator": "5"}); diff != "" {
		t.Errorf("the Secrets of the next node (-got +want):\n%s", diff)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the file remains, and would bring deleted Secrets back")
	}
}
