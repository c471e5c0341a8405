package manifesturl

import "github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/legacyedit"

// This file keeps an upgrade from applying a response that 0.8.0 rejected.

// rejected names the response if it stays rejected after an upgrade, or may.
func (s stateFile) rejected() legacyedit.Rejected {
	if s.Rejected != nil {
		return s.Rejected
	}
	responses := legacyedit.Rejected{}
	if len(s.Documents) > 0 {
		responses.Suspect(responseName)
	}
	return responses
}
