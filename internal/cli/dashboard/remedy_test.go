package dashboard

import "testing"

func TestSplitRemedy(t *testing.T) {
	for hint, want := range map[string]string{
		`set "replicas" to 1`:                              `set "replicas" to 1`,
		`see "holdfast logs web", or "kubectl get pods"`:   `see <holdfast logs web>, or <kubectl get pods>`,
		`first run: holdfast kubectl patch -p '{"a":"b"}'`: `first run: <holdfast kubectl patch -p '{"a":"b"}'>`,
	} {
		var got string
		for _, part := range splitRemedy(hint) {
			if part.IsCommand {
				got += "<" + part.Text + ">"
			} else {
				got += part.Text
			}
		}
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
