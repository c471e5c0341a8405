package api

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// The query parameters of metrics.holdfast.dev.
var (
	historyParams = []string{v1alpha1.ParamWindow, v1alpha1.ParamSeries, v1alpha1.ParamNames}
	rankParams    = []string{v1alpha1.ParamSortBy, v1alpha1.ParamTop}
	allParams     = slices.Concat(historyParams, rankParams, []string{v1alpha1.ParamDetails})
)

// options are the parsed query parameters of metrics.holdfast.dev.
type options struct {
	window  time.Duration // zero if not set
	series  bool
	details bool
	names   []objectName // sorted and unique; nil matches any
	sortBy  string       // empty for the order of names
	top     int          // zero for all
}

type objectName struct{ namespace, name string }

func (a objectName) compare(b objectName) int {
	return cmp.Or(strings.Compare(a.namespace, b.namespace), strings.Compare(a.name, b.name))
}

func (q *query) parseOptions(params url.Values, res *resource) error {
	q.details = q.verb == "get"
	for _, name := range allParams {
		if !params.Has(name) {
			continue
		}
		isNamesInGet := q.verb == "get" && name == v1alpha1.ParamNames
		isRankOutsideList := q.verb != "list" && slices.Contains(rankParams, name)
		var err error
		switch value := params.Get(name); {
		case !slices.Contains(res.params, name):
			err = fmt.Errorf("not supported by %s", res.name)
		case isNamesInGet, isRankOutsideList:
			err = fmt.Errorf("not supported in a %s", q.verb)
		default:
			err = q.setOption(name, value, res)
		}
		if err != nil {
			return apierrors.NewBadRequest(fmt.Sprintf("%s: Invalid value: %q: %v", name, params.Get(name), err))
		}
	}
	return nil
}

func (q *query) setOption(name, value string, res *resource) (err error) {
	switch name {
	case v1alpha1.ParamWindow:
		q.window, err = v1alpha1.ParseWindow(value)
	case v1alpha1.ParamSeries:
		q.series, err = parseBool(value)
	case v1alpha1.ParamDetails:
		q.details, err = parseBool(value)
	case v1alpha1.ParamNames:
		q.names, err = parseNames(value, q.namespace, res.namespaced)
	case v1alpha1.ParamSortBy:
		q.sortBy = value
		if value != "cpu" && value != "memory" {
			return errors.New("must be cpu or memory")
		}
	case v1alpha1.ParamTop:
		q.top, err = strconv.Atoi(value)
		if err != nil || q.top < 1 || q.sortBy == "" {
			return errors.New("must be a positive number, and requires " + v1alpha1.ParamSortBy)
		}
	}
	return err
}

func parseBool(value string) (bool, error) {
	if b, err := strconv.ParseBool(value); err == nil {
		return b, nil
	}
	return false, errors.New("must be true or false")
}

// parseNames never returns a name outside the namespace for which the request was authorized.
func parseNames(value, namespace string, namespaced bool) ([]objectName, error) {
	names := []objectName{}
	needsNamespace := namespaced && namespace == ""
	for text := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ',' }) {
		before, after, qualified := strings.Cut(text, "/")
		switch {
		case needsNamespace && (before == "" || after == ""):
			return nil, fmt.Errorf("%q must be NAMESPACE/NAME in a list of all namespaces", text)
		case needsNamespace:
			names = append(names, objectName{before, after})
		case qualified:
			return nil, fmt.Errorf("%q must be a name without a namespace", text)
		default:
			names = append(names, objectName{namespace, text})
		}
	}
	slices.SortFunc(names, objectName.compare)
	return slices.Compact(names), nil
}

// matchesName reports whether an object matches both the name in the request and the parameter "names". Either
// may be absent.
func (q *query) matchesName(m *inventory.Meta) bool {
	if q.name != "" && q.name != m.Name {
		return false
	}
	_, listed := slices.BinarySearchFunc(q.names, objectName{m.Namespace, m.Name}, objectName.compare)
	return q.names == nil || listed
}

// history returns the query for package history, and whether the client has requested any history.
func (q *query) history() (history.Query, bool) {
	part := history.Query{Now: q.now, Window: cmp.Or(q.window, v1alpha1.RecentWindow), Buckets: q.series}
	isRequested := q.series || q.window > 0
	return part, isRequested
}

// ranked sorts the items by the parameter sortBy, and retains the first top of them. usageOf returns nil for
// an item that is not measured; such items sort last.
func ranked[T any](q *query, items iter.Seq2[*inventory.Meta, T], usageOf func(T) *v1alpha1.Usage) iter.Seq2[*inventory.Meta, T] {
	if q.sortBy == "" {
		return items
	}
	type entry struct {
		key  int64
		meta *inventory.Meta
		item T
	}
	var all []entry
	for m, item := range items {
		e := entry{-1, m, item}
		if u := usageOf(item); u != nil && q.sortBy == "cpu" {
			e.key = u.CPU
		} else if u != nil {
			e.key = u.Memory
		}
		all = append(all, e)
	}

	slices.SortFunc(all, func(a, b entry) int {
		if a.key != b.key {
			return cmp.Compare(b.key, a.key)
		}
		return objectName{a.meta.Namespace, a.meta.Name}.compare(objectName{b.meta.Namespace, b.meta.Name})
	})
	count := len(all)
	if q.top > 0 {
		count = min(count, q.top)
	}

	selected := all[:count]
	return func(yield func(*inventory.Meta, T) bool) {
		for _, e := range selected {
			if !yield(e.meta, e.item) {
				return
			}
		}
	}
}
