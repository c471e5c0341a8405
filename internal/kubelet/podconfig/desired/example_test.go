package desired_test

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
)

// A source delivers its pods, and Merge returns what has changed. The node starts from its checkpoint here,
// before the API server responds.
func Example() {
	pods := desired.New("api")
	deliver := func(kind desired.Kind, list ...*corev1.Pod) {
		for _, update := range pods.Merge(desired.Delivery{Source: "api", Kind: kind, Pods: list}, time.Now()) {
			for _, pod := range update.Pods {
				fmt.Println(update.Op, pod.Name)
			}
		}
	}

	db := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db", UID: "1"}}
	deliver(desired.Restored, db)

	web := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", UID: "2"}}
	deliver(desired.Full, db, web)

	web = web.DeepCopy() // A delivered pod must not be modified.
	web.Status.Phase = corev1.PodRunning
	deliver(desired.Delta, web)

	web = web.DeepCopy()
	web.Labels = map[string]string{"tier": "frontend"}
	deliver(desired.Delta, web)

	web = web.DeepCopy()
	web.DeletionTimestamp = new(metav1.Now())
	deliver(desired.Delta, web)

	deliver(desired.Full, db)

	// Output:
	// RESTORE db
	// ADD web
	// RECONCILE web
	// UPDATE web
	// DELETE web
	// REMOVE web
}
