package top

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Groupings are the values of --by. TotalOrders are the values of --sort-by together with --by.
var (
	Groupings   = []string{"namespace", "workload"}
	TotalOrders = slices.Concat([]string{"name", "cpu", "memory"}, activityOrders)
)

// A Total is the usage of the pods of one namespace or workload.
type Total struct {
	Namespace string `json:"namespace"`
	v1alpha1.Totals
}

// Totals fetches the totals by one of Groupings from the metrics server, sorted by one of
// TotalOrders.
func (s *Source) Totals(ctx context.Context, scope Scope, by, order string) ([]Total, error) {
	resource := v1alpha1.NamespaceUsages
	params := scope.params("spec.nodeName", scope.Node)
	if by == "workload" {
		resource = v1alpha1.WorkloadUsages
	}
	if order == "cpu" || order == "memory" {
		params.Set(v1alpha1.ParamSortBy, order)
	}
	// A NamespaceUsage is decoded as a WorkloadUsage too, because both kinds have the fields that are used.
	items, err := list[v1alpha1.WorkloadUsage](ctx, s, v1alpha1.Path, scope.Namespace, resource, params)
	totals := make([]Total, len(items))
	for i := range items {
		totals[i] = Total{items[i].Namespace, items[i].Totals}
	}
	totals = slices.DeleteFunc(totals, func(t Total) bool {
		return !scope.includesWorkload(workload.Key{Kind: t.Workload.Kind, Namespace: t.Namespace, Name: t.Workload.Name})
	})
	if slices.Contains(activityOrders, order) {
		slices.SortStableFunc(totals, func(a, b Total) int {
			return descending(activityKey(order, a.Activity, a.History), activityKey(order, b.Activity, b.History))
		})
	}
	return totals, err
}

// PrintTotals writes totals in their order.
func PrintTotals(w io.Writer, all []Total, format cli.Format) error {
	if done, err := format.Data(w, all); done {
		return err
	}
	if len(all) == 0 {
		return printNoStats(w, "pods")
	}

	t := table{headers: []string{"namespace"}}
	for i := range all {
		total := &all[i]
		var cpu, memory *uint64
		if u := total.Usage; u != nil {
			cpu = unsigned(&u.CPU)
			memory = unsigned(&u.Memory)
		}
		workload := ""
		if total.Workload.Kind != "" {
			workload = total.Workload.String()
		}
		groups := [][]cell{
			{{"workload", workload}},
			{{"measured", fmt.Sprintf("%d/%d", total.MeasuredPods, total.Pods)}, {"cpu", millicores(cpu)}, {"memory", size(memory)}},
			shareCells(cpu, memory, total.Requests, total.Limits),
			usageHistoryCells(total.History),
		}
		groups = append(groups, activityCells(total.Activity, total.History)...)
		t.add([]any{total.Namespace}, groups...)
	}
	return t.write(w)
}
