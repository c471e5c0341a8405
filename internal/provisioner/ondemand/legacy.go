package ondemand

import "github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"

// This file recognizes the volume records that earlier releases of Holdfast have written.

// isReleaseUnknown reports whether the record is from Holdfast 0.2.0, which did not record the deletion
// of a claim.
func isReleaseUnknown(r dirpool.Record) bool { return r.ClaimUID == "" && !r.Kept && !r.Released }
