package units

import "testing"

func TestFullness(t *testing.T) {
	for name, tc := range map[string]struct {
		used, available, capacity int64
		want                      int
	}{
		"reserved blocks do not count": {90, 5, 100, 94},
		"almost full is not 100":       {999, 1, 1000, 99},
		"full":                         {95, 0, 100, 100},
		"above its size":               {293, 0, 100, 293},
		"unknown capacity":             {29, 71, 0, 29},
	} {
		if got, ok := Fullness(tc.used, tc.available, tc.capacity); !ok || Percent(got) != tc.want {
			t.Errorf("%s: got %v, %t, want %d%%", name, got, ok, tc.want)
		}
	}
	if _, ok := Fullness[int64](0, 0, 0); ok {
		t.Error("a volume without space has a fullness")
	}
}
