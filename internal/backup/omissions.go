package backup

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// Missing returns the omissions to report to the operator. A disk inside a volume is not missing if the backup
// has that disk as a host directory.
func (i Index) Missing() []claimdata.Omission {
	return slices.DeleteFunc(slices.Clone(i.Omitted), func(o claimdata.Omission) bool { return o.IsMount() && i.Has(o.Path) })
}
