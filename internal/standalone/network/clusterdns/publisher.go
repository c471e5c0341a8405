package clusterdns

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	discoveryinformers "k8s.io/client-go/informers/discovery/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns/zonefile"
)

// minPublishInterval batches a burst of changes, since each write costs both
// processes time in proportion to the whole zone.
const minPublishInterval = 50 * time.Millisecond

// PublisherConfig configures a Publisher. All fields are required.
type PublisherConfig struct {
	// Dir is the name server's directory.
	Dir string
	// Server is the resolver address that pods use.
	Server netip.Addr
	// Services and EndpointSlices are started by the caller, after NewPublisher.
	Services       coreinformers.ServiceInformer
	EndpointSlices discoveryinformers.EndpointSliceInformer
	// Report receives the result of each write.
	Report func(error)
	Log    *slog.Logger
}

// A Publisher keeps the zone file up to date.
type Publisher struct {
	cfg       PublisherConfig
	changed   notify.Signal
	published []zonefile.Record
}

// NewPublisher registers the Publisher's event handlers.
func NewPublisher(cfg PublisherConfig) (*Publisher, error) {
	p := &Publisher{cfg: cfg, changed: notify.NewSignal()}
	handler := cache.ResourceEventHandlerFuncs{AddFunc: p.onChange, UpdateFunc: func(old, obj any) {
		p.onChange(old)
		p.onChange(obj)
	}, DeleteFunc: p.onChange}
	for _, informer := range []cache.SharedIndexInformer{cfg.Services.Informer(), cfg.EndpointSlices.Informer()} {
		if _, err := informer.AddEventHandler(handler); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// onChange ignores the slices of Services that are not headless, which have no
// records. If the Service is not known yet, its own event follows.
func (p *Publisher) onChange(obj any) {
	if slice, ok := obj.(*discoveryv1.EndpointSlice); ok {
		key := sliceService(slice)
		service, err := p.cfg.Services.Lister().Services(key.Namespace).Get(key.Name)
		if err != nil || service.Spec.ClusterIP != v1.ClusterIPNone {
			return
		}
	}
	p.changed.Notify()
}

// Run publishes the records until ctx is done. The previous zone file remains
// until the informers have synced, and the last one remains after Run returns.
func (p *Publisher) Run(ctx context.Context) error {
	if !cache.WaitFor(ctx, "", p.cfg.Services.Informer().HasSyncedChecker(), p.cfg.EndpointSlices.Informer().HasSyncedChecker()) {
		return nil
	}
	for failures := 0; ; {
		err := p.publish()
		p.cfg.Report(err)
		delay := minPublishInterval
		if err != nil {
			failures++
			delay = retry.Backoff(failures, time.Second, 30*time.Second)
			p.cfg.Log.Warn("cannot publish DNS records", "err", err, "backoff", delay)
			p.changed.Notify()
		} else {
			failures = 0
		}
		if !retry.Sleep(ctx, delay) {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.changed:
		}
	}
}

func (p *Publisher) publish() error {
	services, err := p.cfg.Services.Lister().List(labels.Everything())
	if err != nil {
		return err
	}
	endpointSlices, err := p.cfg.EndpointSlices.Lister().List(labels.Everything())
	if err != nil {
		return err
	}
	current := records(services, endpointSlices, p.cfg.Server)
	if slices.Equal(current, p.published) {
		return nil
	}
	data, err := zonefile.Encode(current)
	if err == nil {
		err = createDir(p.cfg.Dir)
	}
	if err == nil {
		err = atomicfile.Write(filepath.Join(p.cfg.Dir, zonefile.Name), data, 0o644)
	}
	if err != nil {
		return fmt.Errorf("publish DNS records: %w", err)
	}
	p.published = current
	return nil
}

// createDir creates the server's directory. The server reads it without
// privileges, so the umask must not apply.
func createDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}
