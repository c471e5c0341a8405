package systemdhost

import (
	"errors"
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Inside reports whether this process runs in a host. If not, it runs the test again in a new host, and the
// caller must return.
func Inside(t *testing.T) bool {
	t.Helper()
	const mark = "HOLDFAST_TEST_UNDER_SYSTEMD"
	if os.Getenv(mark) != "" {
		return true
	}
	testenv.Need(t, "root", Systemd)
	host := &Host{Dir: t.TempDir(), JoinCgroup: true}
	err := host.Boot(t.Context())
	if err == nil {
		_, err = host.Run(t.Context(), "env", mark+"=1", os.Args[0], "-test.run=^"+t.Name()+"$")
	}
	if err := errors.Join(err, host.CutPower(t.Context())); err != nil {
		t.Fatalf("%v\n%s", err, host.Logs())
	}
	return false
}
