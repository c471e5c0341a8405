package fielderror

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"
)

func TestErrors(t *testing.T) {
	port, file := Clausef("port", "%d is taken", 80), Errorf("file", "%w", fs.ErrNotExist)
	lookalike := errors.New("port is the first word")
	places := map[string]string{"port": "a:1", "file": "a:2", "web": "a:3", "web.port": "a:4", "": "a:5"}
	for want, err := range map[string]error{
		"a:1: port 80 is taken":                                       port,
		"a:1: port 80 is taken\nport is the first word":               errors.Join(errors.Join(port, nil), lookalike),
		"cannot listen: port 80 is taken":                             fmt.Errorf("cannot listen: %w", port),
		"port 80 is taken, and port is the first word":                fmt.Errorf("%w, and %w", port, lookalike),
		"a:4: web.port 80 is taken\na:3: web: port is the first word": Within("web", errors.Join(port, lookalike)),
	} {
		if got := Locate(err, func(field string) string { return places[field] }); got.Error() != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if !errors.Is(Within("web", file), fs.ErrNotExist) {
		t.Error("the cause is lost")
	}
	if err := Within("web", nil); err != nil {
		t.Errorf("got %v for no error", err)
	}
}
