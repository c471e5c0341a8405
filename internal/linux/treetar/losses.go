package treetar

import (
	"fmt"
	"maps"
	"slices"
)

// An attributeKind names a kind of attribute in a warning.
type attributeKind string

const (
	kindOwner    attributeKind = "the owner"
	kindMode     attributeKind = "the mode"
	kindTime     attributeKind = "the modification time"
	kindXattr    attributeKind = "extended attributes"
	kindACL      attributeKind = "the ACL"
	kindACLEntry attributeKind = "some ACL entries"
	kindFlags    attributeKind = "the file flags"
)

// losses has the kinds of attribute that one file did not get, each with its first cause.
type losses map[attributeKind]error

func (l losses) add(kind attributeKind, cause error) {
	if l[kind] == nil {
		l[kind] = cause
	}
}

// A lossSummary counts the losses of a tree. Its size does not depend on their number.
type lossSummary map[attributeKind]*lossCount

type lossCount struct {
	files      int
	firstPath  string
	firstCause error
}

func (s lossSummary) add(path string, lost losses) {
	for kind, cause := range lost {
		if s[kind] == nil {
			s[kind] = &lossCount{firstPath: path, firstCause: cause}
		}
		s[kind].files++
	}
}

// warnings returns one line for each kind of attribute.
func (s lossSummary) warnings() []string {
	var lines []string
	for _, kind := range slices.Sorted(maps.Keys(s)) {
		count := s[kind]
		files := fmt.Sprintf("%.200q", count.firstPath)
		if count.files > 1 {
			files = fmt.Sprintf("%d files, the first of which is %s", count.files, files)
		}
		lines = append(lines, fmt.Sprintf("cannot restore %s of %s: %v", kind, files, count.firstCause))
	}
	return lines
}
