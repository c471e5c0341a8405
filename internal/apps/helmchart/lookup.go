package helmchart

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A LocalLookup returns the addresses of a name that only the node's DNS server knows: a name in the DNS
// settings, or a Service's name that ends in .svc or in the cluster domain. It returns none for any other name.
type LocalLookup func(ctx context.Context, host string) []netip.Addr

// lookup is the [LocalLookup] of a download. It also accepts SERVICE and SERVICE.NAMESPACE, but only for a
// Service that an administrator has defined.
//
// Such a name may equally mean a host, and its server chooses what the node installs as an administrator. It would
// not be safe to accept any Service after the host's resolvers have failed, because they fail in every outage.
func (o *operation) lookup(ctx context.Context, host string) []netip.Addr {
	if addresses := o.cfg.LookupLocal(ctx, host); len(addresses) > 0 {
		return addresses
	}

	name, namespace, _ := strings.Cut(strings.ToLower(host), ".")
	if strings.Contains(namespace, ".") || strings.HasSuffix(host, ".") {
		return nil
	}
	key := manifest.Key{Kind: "Service", Namespace: cmp.Or(namespace, o.chart.namespace()), Name: name}
	isDefined, err := o.definesService(ctx, key)
	if err != nil {
		o.cfg.Log.Warn("cannot check whether a chart's server is a Service", "object", key.String(), "err", err)
	}
	if !isDefined {
		return nil
	}
	return o.cfg.LookupLocal(ctx, key.Name+"."+key.Namespace+".svc")
}

// definesService reports whether a document or an administrator's Helm release has a Service.
func (c *Controller) definesService(ctx context.Context, key manifest.Key) (bool, error) {
	if c.cfg.Applier.Defines(key) {
		return true, nil
	}
	service, err := c.core.Services(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	// Any Service can have Helm's annotations, so they only say which release to read.
	owner := &operation{Controller: c, release: applier.ReleaseOf(service)}
	if owner.release.Name == "" {
		return false, nil
	}
	if owner.history, err = owner.reread(ctx); err != nil || !owner.history.isInstalled() {
		return false, err
	}
	keys, err := owner.installedKeys(ctx)
	return slices.Contains(keys, key), err
}
