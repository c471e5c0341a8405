// Package shellword quotes text for the commands that Holdfast prints or writes to scripts.
package shellword

import (
	"regexp"
	"strings"
)

var (
	// plain matches a word that needs no quotes. Zsh would replace =NAME with the path of a program.
	plain = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)
	// escapes puts backslashes outside the quotes too, because fish reads \' and \\ inside them.
	escapes = strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`)
)

// Quote returns s as one word of a POSIX shell, zsh or fish, with quotes only if it needs them.
func Quote(s string) string {
	if plain.MatchString(s) {
		return s
	}
	return "'" + escapes.Replace(s) + "'"
}
