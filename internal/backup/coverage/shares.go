package coverage

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
)

// Overflow returns the claims to omit from a backup so that the costs of the others do not exceed limit. The namespace
// with the highest total always loses its most costly claim, so a namespace loses none while another one uses more.
// The keys of costs are NAMESPACE/NAME.
func Overflow(costs map[string]int64, limit int64) sets.Set[string] {
	claims := map[string][]string{} // by namespace, the most costly last
	totals := map[string]int64{}
	var total int64
	cost := func(claim string) int64 { return min(costs[claim], max(limit, 0)+1) } // The sums must not overflow.
	byCost := func(a, b string) int { return cmp.Or(cmp.Compare(costs[a], costs[b]), cmp.Compare(a, b)) }
	for _, claim := range slices.SortedFunc(maps.Keys(costs), byCost) {
		namespace := namespaceOf(claim)
		claims[namespace] = append(claims[namespace], claim)
		totals[namespace] += cost(claim)
		total += cost(claim)
	}

	omitted := sets.New[string]()
	namespaces := slices.Sorted(maps.Keys(totals))
	for total > max(limit, 0) {
		namespace := slices.MaxFunc(namespaces, func(a, b string) int { return cmp.Compare(totals[a], totals[b]) })
		last := len(claims[namespace]) - 1
		claim := claims[namespace][last]
		claims[namespace] = claims[namespace][:last]
		totals[namespace] -= cost(claim)
		total -= cost(claim)
		omitted.Insert(claim)
	}
	return omitted
}

// IsClaim reports whether a name in a backup is that of a claim, and not of a host directory or the images.
func IsClaim(name string) bool { return strings.Index(name, "/") > 0 }

func namespaceOf(claim string) string {
	namespace, _, _ := strings.Cut(claim, "/")
	return namespace
}
