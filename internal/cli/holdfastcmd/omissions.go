package holdfastcmd

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// omissionLines returns a line for each omission of a backup. If isBrief is set, those that differ only in their claim or
// directory share a line. That line names all of them, because the owner must see what a backup does not have.
func omissionLines(omitted []claimdata.Omission, isBrief bool) (lines []string) {
	if !isBrief {
		for _, o := range omitted {
			lines = append(lines, o.String())
		}
		return lines
	}

	kindOf := func(o claimdata.Omission) omissionKind {
		kind, _ := splitOmission(o)
		return kind
	}
	for _, same := range brief.Group(omitted, kindOf) {
		kind := kindOf(same[0])
		if len(same) == 1 || kind.noun == "" {
			lines = append(lines, same[0].String())
			continue
		}
		var names []string
		for _, o := range same {
			_, name := splitOmission(o)
			names = append(names, name)
		}
		lines = append(lines, fmt.Sprintf("%s%d %s (%s): %s", kind.prefix, len(names), kind.noun, strings.Join(names, ", "), kind.reason))
	}
	return lines
}

// An omissionKind is the text that omissions share, as in "cache in 30 claims (...): it is excluded".
type omissionKind struct{ prefix, noun, reason string }

// splitOmission returns the kind of an omission, and the claim or path that sets it apart from the others of that kind.
func splitOmission(o claimdata.Omission) (_ omissionKind, name string) {
	isOfClaim := o.Claim != "" && !filepath.IsAbs(o.Claim)
	switch {
	case isOfClaim && o.Path != "":
		return omissionKind{o.Path + " in ", "claims", o.Reason}, o.Claim
	case isOfClaim:
		return omissionKind{"the data of ", "claims", o.Reason}, o.Claim
	case o.Path != "":
		return omissionKind{noun: "paths", reason: o.Reason}, o.Path
	case o.Claim != "":
		return omissionKind{noun: "paths", reason: o.Reason}, o.Claim
	default:
		return omissionKind{reason: o.Reason}, ""
	}
}

// printOmissions prints the lines of omissions, each after a label.
func printOmissions(out *meter, label string, omitted []claimdata.Omission) {
	for _, line := range omissionLines(omitted, out.brief) {
		out.Step(label + ": " + line)
	}
}
