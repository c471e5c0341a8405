// Command cache compares the pod status cache with upstream's, using the same calls and the same
// numbers of pods and blocked readers. Package testing measures each call five times, alternating
// sides, and the minimum is reported: on a shared host, any excess is noise from other processes.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/bench/page"
)

// ctx is the readers' context; they block until they are woken.
var ctx = context.Background()

func main() {
	out := flag.String("page", "", "Markdown page to write the table into; empty: none")
	flag.Parse()
	text := report()
	fmt.Print(text)
	if *out == "" {
		return
	}
	if err := page.Replace(*out, "cache", text); err != nil {
		fmt.Fprintln(os.Stderr, "bench/cache:", err)
		os.Exit(1)
	}
}
