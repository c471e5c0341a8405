package health

import "slices"

// Merge joins lists of problems in the order of [Sort]. It omits repetitions, and each symptom whose cause is present.
func Merge(lists ...[]Problem) []Problem {
	all := slices.Concat(lists...)
	isRuntimeDown := Has(all, RuntimeDown)
	lacksVolume := map[Object]bool{}
	for _, p := range all {
		if p.Code == MountFailed && p.IsError() {
			lacksVolume[p.Object] = true
		}
	}

	isSymptom := func(p Problem) bool {
		switch p.Code {
		case NodeNotReady, ProbeCannotRun:
			return isRuntimeDown
		case PodSyncFailed:
			return isRuntimeDown || lacksVolume[p.Object]
		default:
			return false
		}
	}

	var merged []Problem
	seen := map[Problem]bool{}
	for _, p := range all {
		if !seen[p] && !isSymptom(p) {
			merged = append(merged, p)
		}
		seen[p] = true
	}
	Sort(merged)
	return merged
}
