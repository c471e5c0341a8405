// Command onefile writes a program with a directory appended, for package payload to unpack.
//
// Usage: onefile PROGRAM DIR >OUTPUT
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/payload"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "onefile:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: onefile PROGRAM DIR >OUTPUT")
	}
	program, err := os.Open(args[0])
	if err != nil {
		return err
	}
	defer program.Close()
	return payload.Write(os.Stdout, program, os.DirFS(args[1]))
}
