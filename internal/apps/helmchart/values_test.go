package helmchart

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// With ignoreUpdates the digest omits the Secret, so it cannot show that a user has overwritten the values.
func TestValuesMustBeThoseOfTheSecretsFile(t *testing.T) {
	const chartText = header + "  chart: oci://registry.example/shop\n  valuesSecrets: [{name: values, keys: [v], ignoreUpdates: true}]\n"
	for name, tc := range map[string]struct {
		inFile, inAPI string
		hasFile, want bool
	}{
		"as in the file": {hasFile: true, inFile: "by: owner", inAPI: "by: owner", want: true},
		"overwritten":    {hasFile: true, inFile: "by: owner", inAPI: "by: user"},
		"emptied":        {hasFile: true, inFile: "by: owner"},
		"a placeholder":  {hasFile: true, inAPI: "by: operator", want: true},
		"without a file": {inAPI: "by: operator", want: true},
	} {
		t.Run(name, func(t *testing.T) {
			text := chartText
			if tc.hasFile {
				text += fmt.Sprintf("---\n{apiVersion: v1, kind: Secret, metadata: {name: values, namespace: kube-system}, stringData: {v: %q}}\n", tc.inFile)
			}
			docs := parse(t, text)
			f := newFixture(t, t.TempDir(), &corev1.Secret{
				ObjectMeta: metav1.ObjectMeta{Namespace: shop.Namespace, Name: "values"}, Data: map[string][]byte{"v": []byte(tc.inAPI)},
			})
			digests, err := f.Digests(t.Context(), docs)
			testkit.Must(t, err)
			f.Update(docs, nil, true)

			r := &round{Controller: f.Controller, desired: f.desired.Load(), now: time.Now()}
			op := r.newOperation(shop, nil)
			op.step, op.goal.Digest = stepInstall, digests[shop.String()]
			state := &releaseState{}
			if got := r.hasValues(t.Context(), op, state); got != tc.want {
				t.Errorf("got %t with the error %v, want %t", got, state.err, tc.want)
			}
		})
	}
}
