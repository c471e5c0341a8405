package cli_test

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli"
)

func TestFormatRejectsUnknown(t *testing.T) {
	var f cli.Format
	if err := f.Set("xml"); err == nil || !strings.Contains(err.Error(), "json, yaml or wide") {
		t.Errorf("got %v", err)
	}
}
