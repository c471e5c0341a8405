package dashboard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

// readStoredLog emits what the node's disk has of a log up to a time, as "holdfast logs --since" does. Unlike the API,
// the disk has rotated files, earlier runs, and the output of failed pods that are gone.
func (s *Server) readStoredLog(ctx context.Context, log logRequest, until time.Time) error {
	pods, _, err := log.Pods(ctx)
	if err != nil {
		return err
	}
	history := podlogs.History{Dir: s.node.Path("logs", "pods"), Pods: pods, Previous: log.Previous, Until: until}
	if !log.Previous {
		exits, err := journal.List(s.node.JournalDir())
		if err != nil {
			log.Warn(fmt.Errorf("read the logs of earlier runs: %w", err))
		}
		history.Exits = slices.DeleteFunc(exits, func(e journal.Exit) bool {
			isHidden := s.cluster.namespace != "" && e.Namespace != s.cluster.namespace
			return isHidden || !log.hasExit(e) || log.Container != "" && e.Container != log.Container
		})
	}

	if !log.Since.IsZero() {
		log.Since = log.Since.Add(time.Nanosecond) // The browser has the line of that time.
	}
	return history.Read(ctx, log.Config)
}

// sendStoredLog sends the last of the stored lines that match, and reports whether there was one.
func (s *Server) sendStoredLog(ctx context.Context, log logRequest, until time.Time, matches func(podlogs.Line) bool) (found bool, err error) {
	var last []podlogs.Line
	send := log.Emit
	log.Emit = func(line podlogs.Line) error {
		if matches(line) {
			last = append(last[max(len(last)+1-resumeTail, 0):], line)
		}
		return nil
	}

	err = s.readStoredLog(ctx, log, until) // The lines of the other files are worth showing if one is damaged.
	for _, line := range last {
		if err := send(line); err != nil {
			return true, err
		}
	}
	return len(last) > 0, err
}
