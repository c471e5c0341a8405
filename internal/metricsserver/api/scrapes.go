package api

import (
	"cmp"
	"iter"
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func (h *Handler) nodeScrapes() resource {
	c := collection[v1alpha1.ScrapeStatus]{
		items: func(q *query) iter.Seq2[*inventory.Meta, v1alpha1.ScrapeStatus] {
			return join(q.selected(h.cfg.Nodes.View(q.name)), func(node *inventory.Object) (v1alpha1.ScrapeStatus, bool) {
				if record, ok := h.cfg.Store.Record(node.Name); ok {
					return record.Status, true
				}
				return v1alpha1.ScrapeStatus{Name: node.Name, State: v1alpha1.Pending}, true
			})
		},
		missing: noSuchNode,
		json: func(b []byte, s v1alpha1.ScrapeStatus) []byte {
			return appendMembers(b, v1alpha1.ScrapeResult{Status: s})
		},
		columns: textColumns([]string{"State", "Last scrape", "Duration", "Points", "Last success", "Reason"}, "Message"),
		cells: func(b []byte, s v1alpha1.ScrapeStatus) []byte {
			problem := cmp.Or(s.Failure, s.Warning, s.DiskFailure, &v1alpha1.Failure{})
			return appendCells(b, string(s.State), ago(s.LastScrape), s.Duration.Round(time.Millisecond).String(),
				strconv.Itoa(s.Points), ago(s.LastSuccess), string(problem.Reason), problem.Error())
		},
	}
	return resource{
		name: v1alpha1.NodeScrapes, kind: "NodeScrape", content: v1alpha1.NodeScrape{}, serve: c.serve,
		description: "NodeScrape is the scrape status of a node, with the reason and remedy for any failure.",
	}
}
