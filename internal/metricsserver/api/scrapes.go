package api

import (
	"cmp"
	"iter"
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1/scrapestatus"
)

func (h *Handler) nodeScrapes() resource {
	c := collection[scrapestatus.Node]{
		items: func(q *query) iter.Seq2[*inventory.Meta, scrapestatus.Node] {
			return join(q.selected(h.cfg.Nodes.View(q.name)), func(node *inventory.Object) (scrapestatus.Node, bool) {
				if record, ok := h.cfg.Store.Record(node.Name); ok {
					return record.Status, true
				}
				return scrapestatus.Node{Name: node.Name, State: scrapestatus.Pending}, true
			})
		},
		missing: noSuchNode,
		json:    func(b []byte, s scrapestatus.Node) []byte { return appendMembers(b, v1alpha1.ScrapeResult{Status: s}) },
		columns: textColumns([]string{"State", "Last scrape", "Duration", "Points", "Last success", "Reason"}, "Message"),
		cells: func(b []byte, s scrapestatus.Node) []byte {
			problem := cmp.Or(s.Failure, s.Warning, s.DiskFailure, &scrapestatus.Failure{})
			return appendCells(b, string(s.State), ago(s.LastScrape), s.Duration.Round(time.Millisecond).String(),
				strconv.Itoa(s.Points), ago(s.LastSuccess), string(problem.Reason), problem.Error())
		},
	}
	return resource{
		name: v1alpha1.NodeScrapes, kind: "NodeScrape", content: v1alpha1.NodeScrape{}, serve: c.serve,
		description: "NodeScrape is how scraping a node goes, and for a failure the reason and the remedy.",
	}
}
