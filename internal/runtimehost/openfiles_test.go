package runtimehost

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestRaisedLimit(t *testing.T) {
	const huge = 1 << 30
	tests := []struct {
		name       string
		soft, hard uint64
		agent      uint64 // the agent's hard limit
		want       unix.Rlimit
	}{
		{"a shell", 1024, 524288, 524288, unix.Rlimit{Cur: 524288, Max: 524288}},
		{"a huge hard limit", 1024, huge, huge, unix.Rlimit{Cur: maxOpenFiles, Max: huge}},
		{"a huge soft limit", huge, huge, huge, unix.Rlimit{Cur: huge, Max: huge}},
		{"a process of an agent with a lower limit", 1024, 1024, 65536, unix.Rlimit{Cur: 65536, Max: 65536}},
		{"a process of an agent with a higher limit", 65536, 65536, 1024, unix.Rlimit{Cur: 65536, Max: 65536}},
	}
	for _, test := range tests {
		if got := raisedLimit(unix.Rlimit{Cur: test.soft, Max: test.hard}, test.agent); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}
