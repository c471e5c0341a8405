// Package textfile normalizes text files as editors and operating systems save
// them, so that parsers see only UTF-8 with LF line endings. Manifests and all
// configuration files pass through it.
package textfile

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// An Error describes text that cannot be decoded without guessing.
type Error struct {
	Line    int // starts at 1
	Message string
	Hint    shellword.Remedy // the remedy
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %s; %s", e.Line, e.Message, e.Hint) }

// Decode is [DecodeVerbatim] for text that must be valid. A legacy 8-bit encoding cannot be
// identified, and is an [*Error].
func Decode(data []byte) ([]byte, error) {
	if err := CheckGitCrypt(data); err != nil {
		return nil, err
	}
	text := DecodeVerbatim(data)
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if !utf8.Valid(line) {
			return nil, &Error{Line: n, Message: "a character is not valid UTF-8", Hint: "save the file as UTF-8"}
		}
	}
	return text, nil
}

var lineEndings = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// DecodeVerbatim converts UTF-8, or UTF-16 with a byte order mark, to UTF-8 with LF line endings and without that
// mark. It keeps the bytes of a legacy 8-bit encoding, so it also suits a password.
func DecodeVerbatim(data []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // Its decoders return no error.
	if bytes.IndexByte(text, '\r') < 0 {
		return text
	}
	return []byte(lineEndings.Replace(string(text)))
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

// oddSpace matches a Unicode space where YAML and JSON need an ASCII one: in the
// indentation, after a list dash, or around the colon of a key.
var oddSpace = regexp.MustCompile(`^[ \t-]*(?:[^\s#:]+?(?::[ \t]*)?)?([\x{A0}\x{2000}-\x{200B}\x{202F}\x{205F}\x{2060}\x{3000}])`)

// CheckPasted returns an [*Error] for the first artifact of copying YAML or JSON
// from a web page or another file: a Markdown code fence, a byte order mark, or a no-break
// space or similar character in place of a structural space. Such spaces are legitimate in a
// block scalar, so a caller that accepts free text uses this only to explain an error.
func CheckPasted(text []byte) error {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if bytes.HasPrefix(line, []byte("```")) {
			return &Error{Line: n, Message: "the line is a Markdown code fence", Hint: "remove it"}
		}
		if bytes.HasPrefix(line, []byte("\uFEFF")) {
			return &Error{Line: n, Message: "the line begins with an invisible byte order mark, as after joining files", Hint: "remove it"}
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
