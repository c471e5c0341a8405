// Package textfile normalizes text files as editors and operating systems save
// them, so that parsers see only UTF-8 with LF line endings. Manifests and all
// configuration files pass through it.
package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// An Error describes text that cannot be decoded without guessing.
type Error struct {
	Line    int // starts at 1
	Message string
	Hint    shellword.Remedy // the remedy
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %s; %s", e.Line, e.Message, e.Hint) }

const (
	bom      = "\uFEFF"
	dosEOF   = "\x1a"
	saveHint = "save the file as UTF-8"
)

var (
	// A CRLF file that is converted to CRLF again ends its lines with CR CR LF.
	lineEnding = regexp.MustCompile(`\r+\n|\r`)
	// Concatenating files leaves byte order marks at the start of lines.
	leadingBOM = regexp.MustCompile("(?m)^" + bom + "+")
)

// Decode converts UTF-8, UTF-16 or UTF-32 text with any line ending to UTF-8
// with LF line endings and without byte order marks. Line numbers are preserved.
// The result may share memory with data. A legacy 8-bit encoding cannot be
// identified, and is an [*Error] like any other malformed text.
func Decode(data []byte) ([]byte, error) {
	if err := CheckGitCrypt(data); err != nil {
		return nil, err
	}
	text, failure := toUTF8(data)
	if bytes.IndexByte(text, '\r') >= 0 {
		text = lineEnding.ReplaceAllLiteral(text, []byte("\n"))
	}
	if failure != "" {
		return nil, &Error{Line: 1 + bytes.Count(text, []byte("\n")), Message: failure, Hint: saveHint}
	}
	if bytes.Contains(text, []byte(bom)) {
		text = leadingBOM.ReplaceAllLiteral(text, nil)
	}
	return bytes.TrimRight(text, dosEOF), nil
}

// DecodeVerbatim is like [Decode], but retains the bytes of a legacy 8-bit encoding. It is for files whose
// bytes matter and not their characters, as in a password.
func DecodeVerbatim(data []byte) []byte {
	if text, err := Decode(data); err == nil {
		return text
	}
	return lineEnding.ReplaceAllLiteral(bytes.TrimPrefix(data, []byte(bom)), []byte("\n"))
}

// CheckGitCrypt returns an [*Error] if data is the ciphertext that git-crypt commits in place of a file.
func CheckGitCrypt(data []byte) error {
	if bytes.HasPrefix(data, []byte("\x00GITCRYPT\x00")) {
		return &Error{Line: 1, Message: "the file is encrypted with git-crypt", Hint: "use the decrypted file, or a Secret that SOPS has encrypted"}
	}
	return nil
}

// DecodeConfig is [Decode] followed by [CheckPasted].
func DecodeConfig(data []byte) ([]byte, error) {
	text, err := Decode(data)
	if err != nil {
		return nil, err
	}
	if err := CheckPasted(text); err != nil {
		return nil, err
	}
	return text, nil
}

// toUTF8 detects the encoding as YAML specifies: from a byte order mark, or from
// the zero bytes of a first ASCII character. If the text is malformed, it
// returns the valid prefix and a message.
func toUTF8(data []byte) (text []byte, failure string) {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(data) >= 4 && startsText(order.Uint32(data)) {
			return fromUTF32(data, order)
		}
	}
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(data) >= 2 && startsText(uint32(order.Uint16(data))) {
			return fromUTF16(data, order)
		}
	}

	if utf8.Valid(data) {
		return data, ""
	}
	for i := 0; ; {
		r, size := utf8.DecodeRune(data[i:])
		if r == utf8.RuneError && size == 1 {
			return data[:i], "a character is not valid UTF-8"
		}
		i += size
	}
}

// startsText reports whether a code unit is a byte order mark or an ASCII character other than NUL.
func startsText(unit uint32) bool {
	isASCII := unit > 0 && unit < utf8.RuneSelf
	return isASCII || unit == 0xFEFF
}

func fromUTF16(data []byte, order binary.ByteOrder) (text []byte, failure string) {
	for len(data) >= 2 {
		r := rune(order.Uint16(data))
		size := 2
		if utf16.IsSurrogate(r) {
			if len(data) < 4 {
				break
			}
			r = utf16.DecodeRune(r, rune(order.Uint16(data[2:])))
			size = 4
			if r == utf8.RuneError {
				break
			}
		}
		text = utf8.AppendRune(text, r)
		data = data[size:]
	}

	if len(data) > 0 {
		return text, "truncated or invalid UTF-16"
	}
	return text, ""
}

func fromUTF32(data []byte, order binary.ByteOrder) (text []byte, failure string) {
	for len(data) >= 4 && utf8.ValidRune(rune(order.Uint32(data))) {
		text = utf8.AppendRune(text, rune(order.Uint32(data)))
		data = data[4:]
	}
	if len(data) > 0 {
		return text, "truncated or invalid UTF-32"
	}
	return text, ""
}

// oddSpace matches a Unicode space where YAML and JSON need an ASCII one: in the
// indentation, after a list dash, or around the colon of a key.
var oddSpace = regexp.MustCompile(`^[ \t-]*(?:[^\s#:]+?(?::[ \t]*)?)?([\x{A0}\x{2000}-\x{200B}\x{202F}\x{205F}\x{2060}\x{3000}])`)

// CheckPasted returns an [*Error] for the first artifact of copying YAML or JSON
// from a web page: a Markdown code fence, or a no-break space or similar character
// in place of a structural space. Such spaces are legitimate in a block scalar, so
// a caller that accepts free text uses this only to explain an error.
func CheckPasted(text []byte) error {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if bytes.HasPrefix(line, []byte("```")) {
			return &Error{Line: n, Message: "the line is a Markdown code fence", Hint: "remove it"}
		}
		m := oddSpace.FindSubmatch(line)
		if m == nil {
			continue
		}
		r, _ := utf8.DecodeRune(m[1])
		name := "an invisible Unicode space"
		if r == '\u00A0' || r == '\u202F' {
			name = "a no-break space"
		}
		return &Error{
			Line:    n,
			Message: fmt.Sprintf("the line contains %s (%U)", name, r),
			Hint:    "replace it with an ordinary space",
		}
	}
	return nil
}

// TabIndented returns the number of the first line that is indented with a tab, or
// 0. YAML parsers report such a line without naming the cause.
func TabIndented(text []byte) int {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		content := bytes.TrimLeft(line, " \t")
		indentation := line[:len(line)-len(content)]
		isBlank := len(bytes.TrimSpace(content)) == 0
		if !isBlank && bytes.Contains(indentation, []byte("\t")) {
			return n
		}
	}
	return 0
}
