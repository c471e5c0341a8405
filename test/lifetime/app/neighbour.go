package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// grow appends to a file at a rate in KiB a second, until a write fails.
func grow(path, rate string) error {
	kib, err := strconv.Atoi(rate)
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()

	chunk := make([]byte, kib<<10)
	for tick := time.Tick(time.Second); ; <-tick {
		if _, err := file.Write(chunk); err != nil {
			return err
		}
	}
}

// leak allocates 5 MiB a second. It gives up at 1 GiB, in case the host's limit has no effect.
func leak() error {
	var heap [][]byte
	for tick := time.Tick(time.Second / 5); len(heap) < 1<<10; <-tick {
		heap = append(heap, bytes.Repeat([]byte{1}, 1<<20))
	}
	return fmt.Errorf("still running with %d MiB", len(heap))
}

// flood logs 200 MB, and waits.
func flood() error {
	line := strings.Repeat("x", 999) + "\n"
	for range 200_000 {
		if _, err := os.Stdout.WriteString(line); err != nil {
			return err
		}
	}
	select {}
}
