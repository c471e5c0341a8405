package page

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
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

// A Row is a system's result in the table of all five. Several benchmarks measure the rows, and each may be
// repeated without the others.
type Row struct {
	System System `json:"system"`
	// Version is that of the measured binary, and Host describes where it ran. [Table.SaveRows] sets both.
	Version string `json:"version"`
	Host    string `json:"host"`
	// Measure says what the values are, and Setting with what load they were measured.
	Measure string `json:"measure"`
	Setting string `json:"setting"`
	// Reference names what Holdfast is compared with, if upstream was not measured.
	Reference string `json:"reference,omitempty"`
	// Alternative names a setting with which upstream was measured a second time, if it was.
	Alternative string  `json:"alternative,omitempty"`
	Values      []Value `json:"values"`
}

// A Value is one quantity, of which less is better.
type Value struct {
	Unit      string  `json:"unit"`
	Holdfast  float64 `json:"holdfast"`
	Reference float64 `json:"reference"`
	// Alternative is upstream's value with the setting Row.Alternative.
	Alternative float64 `json:"alternative,omitempty"`
}

// SaveRows replaces the rows of their systems in a file, which must have a row for each of them. It does nothing
// if file is empty.
func (t *Table) SaveRows(file string, rows ...Row) error {
	if file == "" {
		return nil
	}
	all, err := LoadRows(file)
	if err != nil {
		return err
	}

	for _, row := range rows {
		i := slices.IndexFunc(all, func(old Row) bool { return old.System == row.System })
		if i < 0 {
			return fmt.Errorf("%s has no row for %q", file, row.System)
		}
		row.Version, row.Host = t.version, t.host
		all[i] = row
	}

	data, err := json.MarshalIndent(all, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(data, '\n'), 0o644)
}

// LoadRows returns the rows in a file, in the order of the table.
func LoadRows(file string) ([]Row, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var rows []Row
	if err := json.Unmarshal(data, &rows); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return rows, nil
}
