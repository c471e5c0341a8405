package clusterdns

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	discoveryinformers "k8s.io/client-go/informers/discovery/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/dnsconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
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
	// Settings may be empty.
	Settings dnsconfig.Settings
	// The informers are started by the caller, after NewPublisher.
	Namespaces     coreinformers.NamespaceInformer
	Services       coreinformers.ServiceInformer
	EndpointSlices discoveryinformers.EndpointSliceInformer
	// Report receives the result of each write.
	Report func(error)
	Log    *slog.Logger
}

// A Publisher writes the zone file whenever the records change.
type Publisher struct {
	cfg       PublisherConfig
	changed   notify.Signal
	synced    []cache.DoneChecker
	settings  zonefile.Zone
	published [sha256.Size]byte // the digest of the zone file that was last written
}

// NewPublisher registers the Publisher's event handlers.
func NewPublisher(cfg PublisherConfig) (*Publisher, error) {
	settings, err := cfg.Settings.Zone()
	if err != nil {
		return nil, err
	}

	p := &Publisher{cfg: cfg, changed: notify.NewSignal(), settings: settings}
	handler := cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { p.changed.Notify() },
		UpdateFunc: func(_, _ any) { p.changed.Notify() },
		DeleteFunc: func(any) { p.changed.Notify() },
	}
	for _, informer := range []cache.SharedIndexInformer{cfg.Namespaces.Informer(), cfg.Services.Informer(), cfg.EndpointSlices.Informer()} {
		if _, err := informer.AddEventHandler(handler); err != nil {
			return nil, err
		}
		p.synced = append(p.synced, informer.HasSyncedChecker())
	}
	return p, nil
}

// Run publishes the records until ctx is done. The previous zone file remains
// until the informers have synced, and the last zone file remains after Run returns.
func (p *Publisher) Run(ctx context.Context) error {
	if !cache.WaitFor(ctx, "", p.synced...) {
		return nil
	}
	failures := 0
	for {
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
	zone, err := p.zone()
	if err != nil {
		return err
	}

	data, err := zonefile.Encode(zone)
	if err != nil {
		return err
	}

	digest := sha256.Sum256(data)
	if digest == p.published {
		return nil
	}

	err = createDir(p.cfg.Dir)
	if err == nil {
		err = statefile.Write(filepath.Join(p.cfg.Dir, zonefile.Name), data, 0o644)
	}
	if err != nil {
		return fmt.Errorf("publish DNS records: %w", err)
	}
	p.published = digest
	return nil
}

// zone returns the current content of the zone file.
func (p *Publisher) zone() (zonefile.Zone, error) {
	services, err := p.cfg.Services.Lister().List(labels.Everything())
	if err != nil {
		return zonefile.Zone{}, err
	}
	endpointSlices, err := p.cfg.EndpointSlices.Lister().List(labels.Everything())
	if err != nil {
		return zonefile.Zone{}, err
	}
	namespaces := p.cfg.Namespaces.Informer().GetStore().ListKeys()
	slices.Sort(namespaces)
	return zonefile.Zone{
		Records:    append(records(services, endpointSlices, p.cfg.Server), p.settings.Records...),
		Namespaces: namespaces,
		Forward:    p.settings.Forward,
	}, nil
}

// createDir creates the server's directory. The server reads it without
// privileges, so the umask must not apply.
func createDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}
