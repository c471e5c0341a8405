package helmchart

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestGeneratedValues(t *testing.T) {
	tests := []struct {
		name, existing, first, second string
		// retained is the result for the value, and retainsOther that for a random password beside it.
		retained, retainsOther bool
	}{
		{"a random password", "old", "aaa", "bbb", true, true},
		{"a random password with separators", "o;l:d", "a@aaa", "bbbbb", true, true},
		{"a password from the values", "old", "new", "new", false, true},
		{"a removed key", "old", "", "", false, true},
		{"an empty value", "", "aaa", "bbb", false, true},
		{"a URL with a random password", "pg://u:old@db", "pg://u:aaa@db", "pg://u:bbb@db", true, true},
		{"a URL with an edited host", "pg://u:old@bd", "pg://u:aaa@db", "pg://u:bbb@db", false, false},
		{"a file with a removed line", "p=old\nx=1", "p=aaa", "p=bbb", false, false},
		{"an edited file with separators in its password", "x=1 p=old", "x=2 p=a;a", "x=2 p=bbb", false, false},
		{"a salted hash", "u:$2a$10$old", "u:$2a$10$aaa", "u:$2a$10$bbb", false, false},
	}
	tested := types.NamespacedName{Name: "tested"}
	other := types.NamespacedName{Name: "other"}
	secrets := func(value, password string) secretValues {
		return secretValues{tested: {"k": []byte(value)}, other: {"k": []byte(password)}}
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			first, second := secrets(test.first, "y"), secrets(test.second, "z")
			got := secrets(test.existing, "x").differing(first, second)
			if got.mayHideEdit(first, second) {
				got = nil
			}
			if _, retained := got[tested]["k"]; retained != test.retained {
				t.Errorf("the value is retained: %t, want %t", retained, test.retained)
			}
			if retained := string(got[other]["k"]) == "x"; retained != test.retainsOther {
				t.Errorf("the other password is retained: %t, want %t", retained, test.retainsOther)
			}
		})
	}
}

func TestLostPasswords(t *testing.T) {
	const hash = "admin:$2a$10$salt"
	db, login := types.NamespacedName{Namespace: "shop", Name: "db"}, types.NamespacedName{Namespace: "shop", Name: "login"}
	all := secretValues{db: {"url": []byte("pg://u:old@db"), "password": []byte("old")}, login: {"auth": []byte(hash)}}
	for name, test := range map[string]struct {
		generated generated
		want      string
	}{
		"retained":           {generated{values: all}, ""},
		"replaced":           {generated{values: all, obstacle: "an edit"}, "Secret shop/db: password, url"},
		"only a salted hash": {generated{values: secretValues{login: all[login]}, obstacle: "an edit"}, ""},
	} {
		if got := strings.Join(test.generated.lostPasswords(), "; "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestCopiedPassword(t *testing.T) {
	db := types.NamespacedName{Name: "db"}
	for name, test := range map[string]struct {
		url, rest string
		want      bool
	}{
		"only in its Secret": {url: "pg://db", rest: "checksum: 1f"},
		"in an argument":     {rest: "--requirepass new", want: true},
		"in a hook's Secret": {rest: "password: bmV3", want: true},
		"in a new key":       {url: "pg://u:new@db", want: true},
	} {
		r := rendering{secrets: secretValues{db: {"password": []byte("new"), "url": []byte(test.url)}}, rest: []byte(test.rest)}
		if got := r.copies(secretValues{db: {"password": []byte("old")}}); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestOwnedSecretsAreInTheNamespacesOfTheRelease(t *testing.T) {
	var secrets []*corev1.Secret
	for _, namespace := range []string{"db", shop.Namespace, "tenant"} {
		secrets = append(secrets, &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
			ObjectMeta: memberOf(shop.Name, namespace, "password"),
		})
	}
	deployed := revisionWith(t, shop.Name, statusDeployed, ownLabels, "{apiVersion: v1, kind: Secret, metadata: {name: password, namespace: db}}")

	for name, c := range map[string]struct {
		secrets []*corev1.Secret
		want    []string
	}{
		"with a revision":    {append(slices.Clone(secrets), deployed), []string{"db", shop.Namespace}},
		"without a revision": {secrets, []string{"db", shop.Namespace, "tenant"}},
	} {
		owned, err := newFixture(t, t.TempDir(), c.secrets...).operation(t).ownedSecrets(t.Context())
		testkit.Must(t, err)
		var got []string
		for _, secret := range owned {
			got = append(got, secret.Namespace)
		}
		slices.Sort(got)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got Secrets in %v, want %v", name, got, c.want)
		}
	}
}
