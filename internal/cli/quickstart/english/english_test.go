package english

import "testing"

func TestIsEnglish(t *testing.T) {
	for _, test := range []struct {
		env  map[string]string
		want bool
	}{
		{nil, true},
		{map[string]string{"LANG": "C.UTF-8"}, true},
		{map[string]string{"LANG": "de_DE.UTF-8"}, false},
		{map[string]string{"LANG": "de_DE.UTF-8", "LC_MESSAGES": "en_GB.UTF-8"}, true},
		{map[string]string{"LANG": "en_US.UTF-8", "LC_ALL": "ja_JP.UTF-8"}, false},
	} {
		if got := isEnglish(func(name string) string { return test.env[name] }); got != test.want {
			t.Errorf("%v: got %t, want %t", test.env, got, test.want)
		}
	}
}
