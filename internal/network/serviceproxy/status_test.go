package serviceproxy

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// statusAPI holds one Service, whose status a rival may overwrite after each write.
type statusAPI struct {
	coreinformers.ServiceInformer
	corev1client.ServiceInterface

	store   cache.Indexer
	changed func()

	mu       sync.Mutex // guards the fields below
	hasRival bool
	writes   int
	problems []health.Problem
}

type statusClient struct {
	corev1client.CoreV1Interface
	api *statusAPI
}

func (c statusClient) Services(string) corev1client.ServiceInterface { return c.api }

func (a *statusAPI) Lister() corelisters.ServiceLister { return corelisters.NewServiceLister(a.store) }

func (a *statusAPI) UpdateStatus(_ context.Context, service *v1.Service, _ metav1.UpdateOptions) (*v1.Service, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writes++
	if a.hasRival {
		service.Status.LoadBalancer.Ingress = []v1.LoadBalancerIngress{{IP: "192.0.2.50"}}
	}
	return service, a.put(service)
}

// put stores a new version of the Service.
func (a *statusAPI) put(service *v1.Service) error {
	defer a.changed()
	service.ResourceVersion = rand.Text()
	return a.store.Update(service)
}

func TestStatusWriterBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &statusAPI{store: cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)}
		w := newStatusWriter(Config{
			Network:  Network{PodSubnet: netip.MustParsePrefix("10.77.0.0/24"), ServiceRange: netip.MustParsePrefix("10.96.0.0/16")},
			Services: api, Client: statusClient{api: api}, Log: slog.New(slog.DiscardHandler),
			ReportStatus: func(problems []health.Problem) {
				api.mu.Lock()
				defer api.mu.Unlock()
				api.problems = problems
			},
		})
		api.changed = w.changed.Notify
		go w.run(t.Context())

		clearStatus := func() {
			service := &v1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "shop", UID: "1"}, Spec: v1.ServiceSpec{Type: v1.ServiceTypeLoadBalancer}}
			if err := api.put(service); err != nil {
				t.Fatal(err)
			}
		}
		setRival := func(present bool) {
			api.mu.Lock()
			defer api.mu.Unlock()
			api.hasRival = present
		}
		expect := func(what string, after time.Duration, minWrites, maxWrites, problems int) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			api.mu.Lock()
			defer api.mu.Unlock()
			if api.writes < minWrites || api.writes > maxWrites || len(api.problems) != problems {
				t.Errorf("%s: got %d writes and %v, want %d to %d writes and %d problems", what, api.writes, api.problems, minWrites, maxWrites, problems)
			}
			api.writes = 0
		}

		clearStatus()
		w.set(outcome{balanced: map[types.NamespacedName][]netip.Addr{{Namespace: "default", Name: "shop"}: {netip.MustParseAddr("192.0.2.2")}}})
		expect("a new Service", time.Second, 1, 1, 0)
		for range 3 {
			clearStatus()
			expect("a manual edit", time.Second, 1, 1, 0)
			expect("no edit", time.Hour, 0, 0, 0)
		}
		setRival(true)
		clearStatus()
		expect("a rival", time.Second, 1, 2, 1)
		expect("a day with the rival", 24*time.Hour, 20, 60, 1)
		setRival(false)
		expect("the rival has gone", 2*time.Hour, 1, 1, 0)

		setRival(true)
		clearStatus()
		expect("the rival returns", time.Second, 1, 2, 1)
		w.set(outcome{})
		expect("the Service is deleted", time.Second, 0, 0, 0)
	})
}
