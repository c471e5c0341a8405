package helmerror

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestQuotationsAreCut masks errors without knowing their secret, as for a password that a chart has generated.
func TestQuotationsAreCut(t *testing.T) {
	patch := func(value string) string {
		return field.Invalid(field.NewPath("patch"), value, "unrecognized type: int64").Error()
	}
	for message, want := range map[string]string{
		patch(`map[stringData:map[password:hunter2 pin:1234]]`):                     "patch: Invalid value: unrecognized type: int64",
		patch(`{"stringData":{"password":"hunter2"}}`):                              "patch: Invalid value: unrecognized type: int64",
		"yaml: unknown anchor 'hunter2' referenced":                                 "yaml: unknown anchor *** referenced",
		".stringData.pin: expected string, got &value.valueUnstructured{Value:123}": ".stringData.pin: expected string, got another type",
		"json: cannot unmarshal number 99999999999 into Go struct field port":       "json: cannot unmarshal number into Go struct field port",
		"- at '/password': 'hunter2' does not match pattern '^[A-Z]+$'":             "- at '/password': *** does not match pattern '^[A-Z]+$'",
		`error calling tpl: cannot parse template "a{{hunter2": not defined`:        "error calling tpl: cannot parse template ***",
		"at <.Values.password>: range can't iterate over hunter2":                   "at <.Values.password>: range can't iterate over a value",
		`strconv.Atoi: parsing "hunter2": invalid syntax`:                           "strconv.Atoi: parsing ***: invalid syntax",
		"failed to fetch https://ann:hunter2@a.test/app.tgz : 404":                  "failed to fetch https://***@a.test/app.tgz : 404",
		"pod updates may not change fields other than `image`\n+ Value: hunter2":    "pod updates may not change fields other than the image and a few others",
		"yaml: line 7: did not find expected ',' or '}'":                            "yaml: line 7: did not find expected ',' or '}'",
		`metadata.name: Invalid value: "A_B": must be lower case`:                   `metadata.name: Invalid value: "A_B": must be lower case`,
	} {
		if got := NewMasker().Error(message); got != want {
			t.Errorf("%s:\n got %s\nwant %s", message, got, want)
		}
	}
}

// TestParserQuotesNoSecret passes mistyped Secrets to the parser that Helm uses.
func TestParserQuotesNoSecret(t *testing.T) {
	failures := 0
	for _, typo := range testkit.Typos("kind: Secret\nstringData:\n  password: hunter2\n") {
		if _, err := yaml.YAMLToJSON([]byte(typo)); err != nil {
			failures++
			if got := NewMasker().Error(err.Error()); strings.Contains(got, "hunter") {
				t.Errorf("%q: got %s", typo, got)
			}
		}
	}
	if failures == 0 {
		t.Error("the parser has accepted every typo")
	}
}

func TestKnownValuesAreMasked(t *testing.T) {
	m := NewMasker("shop")
	m.AddSecretValues([]byte(`{user: admin, database: shop, tls: true, pin: 123456789, list: [{url: "postgres://ann:Tr0ub4dor@db/x"}], odd: "a\"b <c>"}`))
	m.AddValues([]byte(`{image: "nginx:1.27", auth: {rootPassword: correct-horse, existingSecret: db-login}, env: [{name: API_TOKEN, value: staple}]}`))
	m.AddSecretValues([]byte("---\na: replaced-one\n--- # next\na: second-one\n---\n"))
	m.AddValues([]byte("a: b\n---\npassword: third-one"))
	m.AddURL("https://a.test/app.tgz?signature=c2lnbmVk")
	asJSON, _ := json.Marshal(`a"b <c>`)

	for text, want := range map[string]string{
		"user admin is no administrator":                   "user *** is no administrator",
		"Service shop: true, db-login":                     "Service shop: true, db-login",
		"replaced-one, second-one, third-one":              "***, ***, ***",
		"got 123456789 or 1.23456789e+08":                  "got *** or ***",
		"postgres rejects Tr0ub4dor":                       "postgres rejects ***",
		fmt.Sprintf("%q %s", `a"b <c>`, asJSON):            `"***" "***"`,
		base64.StdEncoding.EncodeToString([]byte("admin")): "***",
		"nginx:1.27 has correct-horse and staple":          "nginx:1.27 has *** and ***",
		"get app.tgz?signature=c2lnbmVk":                   "get app.tgz?signature=***",
	} {
		if got := m.Error(text); got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
}
