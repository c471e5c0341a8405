package statefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

type state struct {
	Version int             `json:"version"`
	Count   int             `json:"count"`
	Raw     json.RawMessage `json:"raw,omitempty"`
}

func TestDecode(t *testing.T) {
	for text, want := range map[string]error{
		`{"version":1,"count":7}`:           nil,
		`{"count":7,"added":1,"version":2}`: nil,
		`{"version":3,"count":"seven"}`:     ErrNewer,
		`{"version":2,"count":"seven"}`:     ErrDamaged,
		`{"count":7}`:                       ErrDamaged,
		`{"version":1,"count":7`:            ErrDamaged,
		`null`:                              ErrDamaged,
		``:                                  ErrDamaged,
	} {
		got, err := Decode[state]("a.json", []byte(text), 2)
		if !errors.Is(err, want) || (got.Count == 7) != (want == nil) {
			t.Errorf("%s: got %+v, %v; want the error %v", text, got, err, want)
		}
	}
}

func TestSave(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.json")
	if err := Save(path, state{}); err == nil {
		t.Error("a value without a version is saved")
	}
	if _, err := Load[state](path, 1); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want ErrNotExist", err)
	}
	const raw = `"<a&b>"`
	if err := Save(path, state{Version: 1, Raw: []byte(raw)}); err != nil {
		t.Fatal(err)
	}
	if got, err := Load[state](path, 1); err != nil || string(got.Raw) != raw {
		t.Errorf("got %s, %v; want %s", got.Raw, err, raw)
	}
}

func TestNoVersionRisesOnTrial(t *testing.T) {
	for _, tt := range []struct {
		files map[string]string
		write int
		want  error
	}{
		{map[string]string{"a": `{"version":1}`}, 2, nil},
		{map[string]string{"trial": ""}, 1, nil},
		{map[string]string{"trial": ""}, 2, ErrOnTrial},
		{map[string]string{"trial": "", "a": `{"version":1}`}, 2, ErrOnTrial},
		{map[string]string{"trial": "", "a": `{"version":2}`}, 2, nil},
	} {
		dir := t.TempDir()
		for name, text := range tt.files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		err := checkVersion(filepath.Join(dir, "a"), fmt.Appendf(nil, `{"version":%d}`, tt.write), filepath.Join(dir, "trial"))
		if !errors.Is(err, tt.want) {
			t.Errorf("version %d over %v: got %v, want %v", tt.write, tt.files, err, tt.want)
		}
	}
}
