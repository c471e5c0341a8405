package telemetry

import "testing"

func TestCapacityLabel(t *testing.T) {
	for bytes, want := range map[int64]string{0: "0G", 1: "500G", 500 << 30: "500G", 500<<30 + 1: "1000G"} {
		if got := capacityLabel(bytes); got != want {
			t.Errorf("capacityLabel(%d) = %s, want %s", bytes, got, want)
		}
	}
}
