// Package english keeps kubectl's packages from unpacking their translations at the start of every command, if the
// locale needs none. Those packages translate their help texts while Go initializes them, which it does after this one.
package english

import (
	"cmp"
	"os"
	"strings"

	"k8s.io/kubectl/pkg/util/i18n"
)

func init() {
	if isEnglish(os.Getenv) {
		_ = i18n.SetLoadTranslationsFunc(func() error { return nil }) // It fails only if they are loaded already.
	}
}

// isEnglish reads the locale as kubectl does.
func isEnglish(getenv func(string) string) bool {
	locale := cmp.Or(getenv("LC_ALL"), getenv("LC_MESSAGES"), getenv("LANG"), "C")
	language, _, _ := strings.Cut(locale, ".")
	return language == "C" || language == "POSIX" || strings.HasPrefix(language, "en_")
}
