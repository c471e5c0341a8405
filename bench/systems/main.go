// Command systems formats the rows that the benchmarks of the five systems have saved as one table. It
// measures nothing; `bench/run systems` runs those benchmarks first.
package main

import (
	"flag"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/bench/page"
)

const part = "systems"

func main() {
	file := flag.String("rows", "bench/systems.json", "the `file` with the saved rows")
	docs := flag.Bool("docs", false, "also write the tables in docs/performance.md and README.md")
	flag.Parse()
	if err := run(*file, *docs); err != nil {
		fmt.Fprintln(os.Stderr, "systems:", err)
		os.Exit(1)
	}
}

func run(file string, docs bool) error {
	rows, err := page.LoadRows(file)
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		return fmt.Errorf("%s has no rows", file)
	}

	text := caption(rows) + table(rows)
	fmt.Print(text)
	if !docs {
		return nil
	}
	if err := page.Replace("docs/performance.md", part, text); err != nil {
		return err
	}
	return page.Replace("README.md", part, ratioTable(rows))
}
