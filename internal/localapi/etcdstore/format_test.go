package etcdstore

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
)

func TestNewerFormatNamesTheRemedy(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(formatFile(dir), []byte(strconv.Itoa(Format+1)), 0o600); err != nil {
		t.Fatal(err)
	}

	err := Check(dir)
	if !errors.Is(err, ErrNewerFormat) {
		t.Fatalf("got %v, want ErrNewerFormat", err)
	}
	if want := `downgrade with "holdfast restore FILE"`; !strings.Contains(err.Error(), want) {
		t.Errorf("the error %q lacks %q", err, want)
	}
}
