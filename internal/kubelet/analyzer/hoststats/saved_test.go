package hoststats

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestResolvConfAsSaved(t *testing.T) {
	const clean = "nameserver 192.0.2.1\nsearch example.com\noptions ndots:2\n"
	want := criconfig.DNS{Servers: []string{"192.0.2.1"}, Searches: []string{"example.com"}, Options: []string{"ndots:2"}}
	forms := testkit.Pasted(clean)
	forms["Windows-1252 comment"] = "# B\xfcro\n" + clean
	for form, text := range forms {
		file := filepath.Join(t.TempDir(), "resolv.conf")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := NewResolver(file, slog.New(slog.DiscardHandler)).DNS(); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", form, got, want)
		}
	}
}
