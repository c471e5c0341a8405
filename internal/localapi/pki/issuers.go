package pki

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// issuersFile lists, one on each line, the issuers that have been configured.
const issuersFile = "sa.issuers"

// TokenIssuers records the issuer of service account tokens, unless it is "". It returns all issuers that
// were ever recorded, so that their tokens stay valid. It returns the issuers even with an error.
func (a *Authority) TokenIssuers(current string) ([]string, error) {
	data, err := os.ReadFile(a.path(issuersFile))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	issuers := strings.Fields(string(data))
	if current == "" || slices.Contains(issuers, current) {
		return issuers, err
	}
	issuers = append(issuers, current)
	if err != nil {
		return issuers, err
	}
	return issuers, atomicfile.Write(a.path(issuersFile), []byte(strings.Join(issuers, "\n")+"\n"), 0o600)
}
