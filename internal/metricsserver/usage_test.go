//go:build full

package metricsserver

import (
	"fmt"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// testUsage reads metrics.holdfast.dev through the aggregator.
func (c *cluster) testUsage(t *testing.T) {
	c.kubectl(t, "get podusages,nodeusages,workloadusages,namespaceusages -A -o wide --field-selector metadata.name!=db",
		"/web 247m 200Mi", "/dark <unknown>", "(UnknownCA)", "/n1 8123m 12Gi", "/pod.web 1/1", "/default 1/2")
	c.kubectl(t, "get podusages -A --field-selector spec.nodeName=n2 --watch --request-timeout 5s", "100Mi <none> <none> <none> <none> shop db")
	c.kubectl(t, "explain volumemetrics.growth", "bytesPerSecond <number>")
	awaitText(t, page(c.admin, v1alpha1.Path+"/namespaces/shop/volumemetrics/orders?window=5m"),
		`"growth":`, fmt.Sprintf(`"peak":%d`, kubeletsim.VolumeUsed))
	awaitText(t, page(c.admin, v1alpha1.Path+"/podusages?names=shop/db&series=true&details=true"), `"peaks":[null,`, `"rssBytes":`)

	// An informer follows a pod that never leaves phase Pending.
	informers := dynamicinformer.NewDynamicSharedInformerFactory(dynamic.NewForConfigOrDie(c.admin), 0)
	t.Cleanup(informers.Shutdown)
	cached := informers.ForResource(schema.GroupVersionResource{Group: v1alpha1.Group, Version: v1alpha1.Version, Resource: v1alpha1.PodUsages}).Informer().GetStore()
	informers.Start(t.Context().Done())
	keys := func() string { return fmt.Sprint(cached.ListKeys()) }
	awaitText(t, keys, "default/web")
	pods := c.client.CoreV1().Pods("default")
	_, err := pods.Create(t.Context(), podOn("n1", simulated("late")), metav1.CreateOptions{})
	testkit.Must(t, err)
	awaitText(t, keys, "default/late")
	c.kubectl(t, "get podusages late -o wide", "200Mi", "Pending")
	c.kubectl(t, "top pods", "web", "!late")
	testkit.Must(t, pods.Delete(t.Context(), "late", metav1.DeleteOptions{}))
	awaitText(t, keys, "default/web", "!default/late")
}
