package textfile

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

const bom = "\uFEFF"

func utf16Of(order binary.AppendByteOrder, s string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// encodings returns s in every encoding.
func encodings(s string) map[string]string {
	all := map[string]string{"UTF-8": s, "UTF-8 with BOM": bom + s}
	for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
		all["UTF-16 "+order.String()+" with BOM"] = utf16Of(order, bom+s)
	}
	return all
}

func TestDecode(t *testing.T) {
	const want = "a: café 🙂\n\nb: |\n  x\n"
	for _, ending := range []string{"\n", "\r\n", "\r"} {
		for name, in := range encodings(strings.ReplaceAll(want, "\n", ending)) {
			if got, err := Decode([]byte(in)); err != nil || string(got) != want {
				t.Errorf("%s, ending %q: got %q, %v", name, ending, got, err)
			}
		}
	}
	for in, want := range map[string]string{
		"":                   "",
		"a\r\nb\rc\n":        "a\nb\nc\n",
		"a: x" + bom + "y\n": "a: x" + bom + "y\n",
	} {
		if got, err := Decode([]byte(in)); err != nil || string(got) != want {
			t.Errorf("Decode(%q) = %q, %v; want %q", in, got, err, want)
		}
	}
}

func TestDecodeVerbatimKeepsLatin1(t *testing.T) {
	if got := DecodeVerbatim([]byte(bom + "caf\xe9\r\n")); string(got) != "caf\xe9\n" {
		t.Errorf("got %q", got)
	}
}

func TestDecodeConfigErrors(t *testing.T) {
	const noBreak = ": the line contains a no-break space (U+00A0); replace it with an ordinary space"
	for _, tt := range []struct{ name, in, want string }{
		{"Latin-1", "a: 1\r# caf\xe9\r", "line 2: a character is not valid UTF-8; save the file as UTF-8"},
		{"indentation", "a:\n\u00a0\u00a0b: 1\n", "line 2" + noBreak},
		{"after a colon", "a:\u00a01\n", "line 1" + noBreak},
		{"before a colon", "a\u00a0: 1\n", "line 1" + noBreak},
		{"after a dash", "a:\n -\u00a0b\n", "line 2" + noBreak},
		{"zero width", "\u200ba: 1\n", "line 1: the line contains an invisible Unicode space (U+200B); replace it with an ordinary space"},
		{"code fence", "```yaml\na: 1\n```\n", "line 1: the line is a Markdown code fence; remove it"},
		{"joined files", "a: 1\n---\n\uFEFFb: 1\n", "line 3: the line begins with an invisible byte order mark, as after joining files; remove it"},
		{"in a value", "a: 10\u00a0km\n", ""},
		{"in a comment", "#\u00a0a:\u00a0b\na: 1 # b:\u00a0c\n", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := ""
			if _, err := DecodeConfig([]byte(tt.in)); err != nil {
				got = err.Error()
			}
			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// FuzzDecode checks that the output is normalized, and that every encoding of a
// text decodes to the same output.
func FuzzDecode(f *testing.F) {
	for _, in := range encodings("a: é🙂\r\n\u00a0b\r") {
		f.Add([]byte(in))
	}
	f.Add([]byte("\xff\xfe\x00\xd8"))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = DecodeConfig(data) // must not panic
		text, err := Decode(data)
		if err != nil {
			return
		}
		if !utf8.Valid(text) || bytes.Contains(text, []byte("\r")) {
			t.Fatalf("not normalized: %q", text)
		}
		want := "a:" + string(text)
		for name, in := range encodings(want) {
			if got, err := Decode([]byte(in)); err != nil || string(got) != want {
				t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
			}
		}
	})
}
