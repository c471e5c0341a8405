package manifestevents

import (
	"context"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This file removes the events of earlier releases that may contain secrets.

// deleteChartEvents deletes the events about charts that an earlier agent has written. Before 0.8.0 they could quote
// secrets, and an upgrade or a restore keeps them. The problems that persist get new events.
func (r *Recorder) deleteChartEvents(ctx context.Context) error {
	list, err := r.cfg.Events.List(ctx, metav1.ListOptions{FieldSelector: "source=" + component})
	if err != nil {
		return fmt.Errorf("list earlier events: %w", err)
	}
	for _, event := range list.Items {
		if !strings.Contains(event.Message, "HelmChart ") {
			continue
		}
		if err := r.cfg.Events.Delete(ctx, event.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete an earlier event: %w", err)
		}
	}
	return nil
}
