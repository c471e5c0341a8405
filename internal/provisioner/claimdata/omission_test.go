package claimdata

import "testing"

func TestOmissionInHostDirectory(t *testing.T) {
	got := Omission{Claim: "/srv", Path: "/srv/disk", Reason: "it is another mount"}.String()
	if want := "/srv/disk: it is another mount"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
