package kubeletconfig

import "testing"

func TestSupportedFlagsHaveUsage(t *testing.T) {
	for _, r := range rules {
		if shown := r.flag != "" && r.supported(); shown != (r.usage != "") {
			t.Errorf("%s: shown in --help: %t, but its usage is %q", r.field, shown, r.usage)
		}
	}
}
