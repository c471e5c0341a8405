package testkit

import (
	"strings"
	"unicode/utf16"
)

// Saved returns a text file in the forms in which editors and shells save it, by the name of the form. A reader
// must treat them all alike.
func Saved(text string) map[string]string {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	var little, big []byte
	for _, unit := range utf16.Encode([]rune("\uFEFF" + crlf)) {
		little = append(little, byte(unit), byte(unit>>8))
		big = append(big, byte(unit>>8), byte(unit))
	}
	return map[string]string{
		"unchanged":        text,
		"byte order mark":  "\uFEFF" + text,
		"CRLF":             crlf,
		"UTF-16LE":         string(little),
		"UTF-16BE":         string(big),
		"no final newline": strings.TrimSuffix(text, "\n"),
		"blank lines":      "\n" + text + "\n\n",
		"comment":          "# renewed in May\n" + text,
	}
}

// Pasted is like [Saved], and adds the forms with white space around each line.
func Pasted(text string) map[string]string {
	forms := Saved(text)
	forms["indented"] = "    " + strings.ReplaceAll(text, "\n", "\n    ")
	forms["trailing spaces"] = strings.ReplaceAll(text, "\n", "  \n")
	return forms
}
