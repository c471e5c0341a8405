package dashboard

import (
	"cmp"
	"slices"
	"strconv"
)

const pageSize = 50

// A table is one page of rows.
type table[T any] struct {
	Rows []T
	pager
}

// A pager locates a page in its table. First and Last count from 1.
type pager struct {
	First, Last, Total int
	Previous, Next     string // URLs; empty at the ends
}

// paginate returns the page of rows that the query parameter param selects.
func paginate[T any](p *page, param string, rows []T, size int) table[T] {
	number, _ := strconv.Atoi(p.Param(param)) // An invalid number selects the first page.
	pages := (len(rows) + size - 1) / size
	number = max(1, min(number, pages))
	first := (number - 1) * size
	last := min(first+size, len(rows))
	t := table[T]{Rows: rows[first:last], pager: pager{First: first + 1, Last: last, Total: len(rows)}}
	if number > 1 {
		t.Previous = p.With(param, strconv.Itoa(number-1))
	}
	if last < len(rows) {
		t.Next = p.With(param, strconv.Itoa(number+1))
	}
	return t
}

// A column is the header of a column by which a table can be sorted.
type column struct {
	Label, URL string
	Order      string // the value of aria-sort; empty unless the table is sorted by it
}

// Column returns the header for a sort key. Names sort in ascending order and numbers in descending
// order; "name" is the default.
func (p *page) Column(label, key, order string) column {
	c := column{Label: label, URL: p.With("sort", key, "page", "")}
	if cmp.Or(p.Param("sort"), "name") == key {
		c.Order = order
	}
	return c
}

// sortDescending sorts rows by a number, and preserves the order of equal rows.
func sortDescending[T any, N cmp.Ordered](rows []T, key func(T) N) {
	type keyed struct {
		key   N
		index int
		row   T
	}
	all := make([]keyed, len(rows))
	for i, row := range rows {
		all[i] = keyed{key(row), i, row}
	}
	slices.SortFunc(all, func(a, b keyed) int { return cmp.Or(cmp.Compare(b.key, a.key), a.index-b.index) })
	for i := range all {
		rows[i] = all[i].row
	}
}

// filter returns the items that match, in a new slice.
func filter[T any](items []T, matches func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !matches(item) })
}
