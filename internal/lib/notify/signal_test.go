package notify

import "testing"

func TestSignal(t *testing.T) {
	s := NewSignal()
	pending := func() bool {
		select {
		case <-s:
			return true
		default:
			return false
		}
	}
	if pending() {
		t.Error("a new Signal has a pending notification")
	}
	for range 3 {
		s.Notify()
	}
	if !pending() || pending() {
		t.Error("want exactly one notification")
	}
	s.Notify()
	if !pending() {
		t.Error("want a second notification")
	}
}
