// Package bytesize finds the sizes in settings that are valid quantities, but probably mistakes.
package bytesize

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Suspicion says why a quantity is implausible as a number of bytes, or returns "". Docker's "10m" is ten
// thousandths of a byte in Kubernetes. Such a value retains its meaning, because a node may be running with it.
func Suspicion(text string) string {
	size, err := resource.ParseQuantity(text)
	if err != nil || size.Sign() <= 0 || size.CmpInt64(1<<10) >= 0 {
		return ""
	}
	if number, ok := strings.CutSuffix(text, "m"); ok {
		return fmt.Sprintf("is %s thousandths of a byte; for megabytes, write %[1]sMi", number)
	}
	return fmt.Sprintf("is only %d bytes; for megabytes, use the unit Mi", size.Value())
}
