// Command systems joins the rows that the benchmarks of the five systems have saved into one table. It
// measures nothing; `bench/run systems` runs those benchmarks first.
package main

import (
	"flag"
	"fmt"
	"os"
	"runtime"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/procfs"
)

const part = "systems"

func main() {
	dir := flag.String("rows", "bin/bench/rows", "the `directory` with the saved rows")
	docs := flag.Bool("docs", false, "also write the tables in docs/performance.md and README.md")
	flag.Parse()
	if err := run(*dir, *docs); err != nil {
		fmt.Fprintln(os.Stderr, "systems:", err)
		os.Exit(1)
	}
}

func run(dir string, docs bool) error {
	rows, err := loadRows(dir)
	if err != nil {
		return err
	}
	machine, err := procfs.ReadMachine(runtime.NumCPU())
	if err != nil {
		return fmt.Errorf("describe the host: %w", err)
	}

	text := page.Caption(part, "Holdfast "+rows[0].Version, machine, "One run of each benchmark.") + table(rows)
	fmt.Print(text)
	if !docs {
		return nil
	}
	if err := page.Replace("docs/performance.md", part, text); err != nil {
		return err
	}
	return page.Replace("README.md", part, ratioTable(rows))
}

// loadRows returns the row of each system. All must describe the same version.
func loadRows(dir string) ([]page.Row, error) {
	var rows []page.Row
	for _, system := range []page.System{page.PodConfiguration, page.StatusCache, page.ResourceAnalyzer, page.Provisioner, page.MetricsServer} {
		row, err := page.LoadRow(dir, system)
		if err != nil {
			return nil, fmt.Errorf(`%w; run "bench/run systems"`, err)
		}
		rows = append(rows, row)
		if row.Version != rows[0].Version {
			return nil, fmt.Errorf(`the rows describe both %s and %s; run "bench/run systems"`, rows[0].Version, row.Version)
		}
	}
	return rows, nil
}
