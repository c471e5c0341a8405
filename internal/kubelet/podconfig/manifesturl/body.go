package manifesturl

import (
	"bytes"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// responseName is the file name of a response. The URL's suffix does not indicate the format.
const responseName = "response"

// parse decodes a non-blank body. It returns a failure for a web page, and for a body that has no
// document, no problem and no explicit empty list.
func (u *URL) parse(r response) (payload, error) {
	trimmed := bytes.TrimSpace(textfile.DecodeVerbatim(r.body))
	if bytes.HasPrefix(trimmed, []byte("<")) {
		return payload{}, failed("check for a proxy or login page at this URL", "the response is a web page, not manifests")
	}
	parsed := u.cfg.Parser.ParseResponse(responseName, r.body)
	p := payload{problems: parsed.Problems}
	if r.signature != nil {
		p.signed = &signed{Body: r.body, Signature: r.signature}
	}

	for _, d := range parsed.Documents {
		d.File = u.address
		var problems []manifest.Problem
		if u.cfg.Check != nil {
			problems = u.cfg.Check(d)
		}
		if old, isActive := u.state.active[d.Key]; isActive {
			problems = append(problems, manifest.Edit{Old: old.document, New: d}.CheckFields()...)
		}
		if len(problems) > 0 {
			p.problems = append(p.problems, problems...)
		} else {
			p.documents = append(p.documents, d)
		}
	}

	for i := range p.problems {
		p.problems[i].File = u.address
	}
	if len(p.documents)+len(p.problems) == 0 && !emptyList(parsed) {
		return payload{}, failed("serve an empty list to remove every pod: {apiVersion: v1, kind: List, items: []}", "the response contains no pods")
	}
	p.partial = partial(p)
	return p, nil
}

// emptyList reports whether a result without documents consists of lists that could contain pods.
func emptyList(r manifest.Result) bool {
	for _, kind := range r.Lists {
		if kind != "List" && kind != "PodList" {
			return false
		}
	}
	return len(r.Lists) > 0
}

// partial reports whether a payload may be truncated. Even a complete response can come from a
// truncated file. The signs are a problem that identifies no object, a problem in the last
// document, and a payload without any valid document.
func partial(p payload) bool {
	lastValidLine := 0
	for _, d := range p.documents {
		lastValidLine = max(lastValidLine, d.Line)
	}
	if len(p.documents) == 0 && len(p.problems) > 0 {
		return true
	}
	return slices.ContainsFunc(p.problems, func(f manifest.Problem) bool {
		switch {
		case f.Severity == health.Warning:
			return false
		case f.Object.Kind == "" || f.Object.Name == "":
			return true
		case f.Reason == manifest.ReasonRejected || f.Reason == manifest.ReasonUnsupported:
			return false
		default:
			return f.Line > lastValidLine
		}
	})
}
