package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestNotifications(t *testing.T) {
	for want, n := range map[string]Notifications{
		"":                     {URLs: []string{"ntfy://host/hunter2"}, HeartbeatURL: "https://host/hunter2", ErrorsOnly: true},
		"urls[0]: want a URL":  {URLs: []string{"hunter2"}},
		"percent-encoded":      {URLs: []string{"smtp://me:hunter2%@host"}},
		"generic+https://":     {URLs: []string{"https://host/hunter2"}},
		"urls[1]: the URL is":  {URLs: []string{"ntfy://host/hunter2", "ntfy://host/hunter2"}},
		"heartbeatURL: want":   {HeartbeatURL: "host/hunter2"},
		"errorsOnly has no ef": {ErrorsOnly: true},
		"without heartbeatURL": {HeartbeatState: true},
		"1s is too short":      {HeartbeatURL: "https://host/hunter2", HeartbeatInterval: &metav1.Duration{Duration: time.Second}},
		"or uptime-kuma":       {HeartbeatURL: "https://host/hunter2", HeartbeatFailures: "kuma"},
	} {
		err := n.validate()
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%+v: got %v, want %q without the secret", n, err, want)
		}
	}
}

func TestSilences(t *testing.T) {
	for silence, want := range map[string]string{
		`{code: ServiceWithoutEndpoints, object: "Service default/web"}`: "",
		`{code: HostUnfit, field: swap}`:                                 "",
		`{object: "Service default/web"}`:                                `silences[0].code ""`,
		`{code: CrashLoop, object: deployment/web}`:                      `silences[0].object "deployment/web"`,
		`{code: CrashLoop, object: Deployment web}`:                      `as in "Deployment default/web"`,
		`{code: CrashLoop, object: Deployment}`:                          "",
		`{code: ResourceNotReady, object: ClusterIssuer acme}`:           "",
		`{code: CrashLoop, name: web}`:                                   "name",
	} {
		path := filepath.Join(t.TempDir(), "node.yaml")
		text := "apiVersion: " + APIVersion + "\nkind: " + Kind + "\nnodeName: n1\nsilences: [" + silence + "]\n"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(path)
		if err == nil {
			_, err = cfg.Complete()
		}
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", silence, err, want)
		}
	}
}

func TestSilenceOfAnUnknownCodeIsAWarning(t *testing.T) {
	cfg, err := completeSettings(t, "silences: [{code: CrashLoop}, {code: Crashloop}]")
	if err != nil {
		t.Fatal(err)
	}
	if got := cfg.Warnings(""); len(got) != 1 || got[0].Field != "silences[1].code" {
		t.Errorf("got the warnings %v, want one for the second entry", got)
	}
}
