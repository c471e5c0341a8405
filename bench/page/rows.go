package page

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// A System is one of the five systems.
type System string

// The five systems.
const (
	PodConfiguration System = "Pod configuration"
	StatusCache      System = "Status cache"
	ResourceAnalyzer System = "Resource analyzer"
	Provisioner      System = "Local volume provisioner"
	MetricsServer    System = "Metrics server"
)

// A Row is a system's result in the table of all five, which several benchmarks measure.
type Row struct {
	System System
	// Version is that of the measured binary. [Table.SaveRows] sets it.
	Version string
	// Measure says what the values are, and Setting with what load they were measured.
	Measure, Setting string
	// Reference names what Holdfast is compared with, unless that is upstream.
	Reference string
	Values    []Value
}

// A Value is one quantity, of which less is better.
type Value struct {
	Unit                string
	Holdfast, Reference float64
}

// SaveRows stores rows for [LoadRow]. It does nothing if dir is empty.
func (t *Table) SaveRows(dir string, rows ...Row) error {
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, row := range rows {
		row.Version = t.version
		data, err := json.Marshal(row)
		if err != nil {
			return err
		}
		if err := os.WriteFile(rowFile(dir, row.System), data, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// LoadRow returns the row that was last saved for a system.
func LoadRow(dir string, system System) (Row, error) {
	var row Row
	data, err := os.ReadFile(rowFile(dir, system))
	if err != nil {
		return row, err
	}
	if err := json.Unmarshal(data, &row); err != nil {
		return row, fmt.Errorf("%s: %w", rowFile(dir, system), err)
	}
	return row, nil
}

func rowFile(dir string, system System) string { return filepath.Join(dir, string(system)+".json") }
