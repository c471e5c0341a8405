package provisionercmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
)

func (o *options) addServers(ctx context.Context, components *rungroup.Group, p *provisioner.Provisioner, metrics prometheus.Gatherer) error {
	if o.listenAddress != "" {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", o.listenAddress)
		if err != nil {
			return fmt.Errorf("--listen-address: %w", err)
		}
		o.Log.Info("serving metrics", "address", l.Addr().String())
		components.Add("metrics", serve(l, o.handler(p.Ready, promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))))
	}
	if o.control.Socket != "" {
		// A failure is not fatal: upstream runs on a read-only root filesystem, so this binary must too.
		if l, err := controlsocket.Listen(ctx, o.control.Socket); err != nil {
			o.Log.Warn("the status and wipe commands will not work: give another --control-socket", "err", err)
		} else {
			components.Add("control socket", serve(l, controlsocket.Handler(p)))
		}
	}
	return nil
}

func (o *options) handler(ready func() error, metrics http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case o.metricsPath:
			metrics.ServeHTTP(w, r)
		case "/ready":
			if err := ready(); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError) // upstream's status code
				return
			}
			fmt.Fprintln(w, "ok")
		case "/healthz":
			fmt.Fprintln(w, "ok")
		default:
			http.NotFound(w, r)
		}
	}
}

func serve(l net.Listener, h http.Handler) func(context.Context) error {
	return func(ctx context.Context) error {
		server := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 5 * time.Minute}
		stopClosing := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stopClosing()

		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}
}
