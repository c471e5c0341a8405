package main

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestWritebackDelay(t *testing.T) {
	for expire, want := range map[string]time.Duration{
		"3000\n":  75 * time.Second, // the kernel's default
		"60000\n": 20*time.Minute + 15*time.Second,
	} {
		got, err := writebackDelay(fstest.MapFS{
			"dirty_expire_centisecs":    {Data: []byte(expire)},
			"dirty_writeback_centisecs": {Data: []byte("500\n")},
		})
		if err != nil || got != want {
			t.Errorf("with an expiry of %q: got %v, %v; want %v", expire, got, err, want)
		}
	}
}
