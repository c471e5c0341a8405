package nodeconfig

import (
	"strings"
	"testing"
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
	} {
		err := n.validate()
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%+v: got %v, want %q without the secret", n, err, want)
		}
	}
}
