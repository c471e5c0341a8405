package iptables

import "context"

// A Cache lists a table again only if the firewall has changed. Each new interface of a pod triggers a check of
// the host's network, and a listing takes a process.
//
// The zero value is ready for use in one network namespace, by one goroutine at a time. A nil Cache stores nothing.
type Cache struct {
	generation Generation
	tables     map[tableKey]Table
}

type tableKey struct {
	family Family
	name   string
}

// List is [Family.List]. The caller must not modify the result.
func (c *Cache) List(ctx context.Context, family Family, name string) (Table, error) {
	if c == nil {
		return family.List(ctx, name)
	}

	// The generation is read first, so that a change during the listing invalidates the result.
	current := CurrentGeneration()
	showsEveryChange := current.nftables != 0 && !current.Legacy()
	if !showsEveryChange || current != c.generation {
		c.generation = current
		c.tables = map[tableKey]Table{}
	}

	key := tableKey{family, name}
	if table, ok := c.tables[key]; ok {
		return table, nil
	}
	table, err := family.List(ctx, name)
	if err == nil {
		c.tables[key] = table
	}
	return table, err
}
