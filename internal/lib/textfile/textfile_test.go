package textfile

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func utf16Of(order binary.AppendByteOrder, s string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func utf32Of(order binary.AppendByteOrder, s string) string {
	var b []byte
	for _, r := range s {
		b = order.AppendUint32(b, uint32(r))
	}
	return string(b)
}

// encodings returns s in every encoding, with and without a byte order mark.
func encodings(s string) map[string]string {
	all := map[string]string{"UTF-8": s, "UTF-8 with BOM": bom + s}
	for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
		all["UTF-16 "+order.String()] = utf16Of(order, s)
		all["UTF-16 "+order.String()+" with BOM"] = utf16Of(order, bom+s)
		all["UTF-32 "+order.String()] = utf32Of(order, s)
		all["UTF-32 "+order.String()+" with BOM"] = utf32Of(order, bom+s)
	}
	return all
}

func TestDecode(t *testing.T) {
	const want = "a: café 🙂\n\nb: |\n  x\n"
	for _, ending := range []string{"\n", "\r\n", "\r", "\r\r\n"} {
		for name, in := range encodings(strings.ReplaceAll(want, "\n", ending)) {
			if got, err := Decode([]byte(in)); err != nil || string(got) != want {
				t.Errorf("%s, ending %q: got %q, %v", name, ending, got, err)
			}
		}
	}
	for in, want := range map[string]string{
		"":                                   "",
		"a\r\nb\rc\n":                        "a\nb\nc\n",
		bom + "a: 1\n" + bom + "---\nb: 2\n": "a: 1\n---\nb: 2\n",
		"a: x" + bom + "y\n":                 "a: x" + bom + "y\n",
		"a: 1\r\n\x1a":                       "a: 1\n",
	} {
		if got, err := Decode([]byte(in)); err != nil || string(got) != want {
			t.Errorf("Decode(%q) = %q, %v; want %q", in, got, err, want)
		}
	}
}

func TestDecodeConfigErrors(t *testing.T) {
	const noBreak = ": the line contains a no-break space (U+00A0); replace it with an ordinary space"
	le := binary.LittleEndian
	for _, tt := range []struct{ name, in, want string }{
		{"Latin-1", "a: 1\r# caf\xe9\r", "line 2: a character is not valid UTF-8; save the file as UTF-8"},
		{"half a UTF-16 unit", utf16Of(le, bom+"a\nb")[:7], "line 2: truncated or invalid UTF-16; save the file as UTF-8"},
		{"unpaired surrogate", utf16Of(le, bom+"a") + "\x00\xd8a\x00", "line 1: truncated or invalid UTF-16; save the file as UTF-8"},
		{"half a UTF-32 unit", utf32Of(le, "ab")[:6], "line 1: truncated or invalid UTF-32; save the file as UTF-8"},
		{"indentation", "a:\n\u00a0\u00a0b: 1\n", "line 2" + noBreak},
		{"after a colon", "a:\u00a01\n", "line 1" + noBreak},
		{"before a colon", "a\u00a0: 1\n", "line 1" + noBreak},
		{"after a dash", "a:\n -\u00a0b\n", "line 2" + noBreak},
		{"zero width", "\u200ba: 1\n", "line 1: the line contains an invisible Unicode space (U+200B); replace it with an ordinary space"},
		{"code fence", "```yaml\na: 1\n```\n", "line 1: the line is a Markdown code fence; remove it"},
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
		if !utf8.Valid(text) || bytes.Contains(text, []byte("\r")) || bytes.HasPrefix(text, []byte(bom)) {
			t.Fatalf("not normalized: %q", text)
		}
		// Detection without a byte order mark relies on the first two characters.
		want := "a:" + string(text)
		for name, in := range encodings(want) {
			if got, err := Decode([]byte(in)); err != nil || string(got) != want {
				t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
			}
		}
	})
}
