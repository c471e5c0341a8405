package upgrade

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/nodegroup"
)

func TestGuardNotifiesInTheNodesGroup(t *testing.T) {
	if want := fmt.Sprintf(`"setpriv --groups %d"`, nodegroup.GID); !bytes.Contains(guardScript, []byte(want)) {
		t.Errorf("the guard does not contain %s", want)
	}
}
