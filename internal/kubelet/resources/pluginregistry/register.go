package pluginregistry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// register queries the plugin on a socket, passes it to its Handler and notifies it of the result.
func (r *Registry) register(ctx context.Context, path string) (_ *registered, err error) {
	conn, err := dial(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	client := registration.NewRegistrationClient(conn)
	p, kind, err := r.getInfo(ctx, client, path)
	if err != nil {
		return nil, err
	}

	handler := r.cfg.Handlers[kind]
	if handler == nil {
		return nil, r.reject(ctx, client, fmt.Errorf("plugins of type %s are not supported by this version, only %s", quote(kind), r.types()))
	}
	if err := handler.Register(ctx, p); err != nil {
		return nil, r.reject(ctx, client, err)
	}

	err = r.notifyStatus(ctx, client, &registration.RegistrationStatus{PluginRegistered: true})
	if err != nil && ctx.Err() == nil {
		handler.Deregister(p) // the plugin does not know that it is registered, and may be exiting
		return nil, err
	}
	return &registered{p, handler}, nil
}

// getInfo returns a plugin's description and type.
func (r *Registry) getInfo(ctx context.Context, client registration.RegistrationClient, path string) (p Plugin, kind string, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	info, err := client.GetInfo(ctx, &registration.InfoRequest{})
	if err != nil {
		return p, "", fmt.Errorf("get plugin info: %s", status.Convert(err).Message())
	}
	p = Plugin{Name: info.GetName(), Endpoint: info.GetEndpoint(), Versions: info.GetSupportedVersions()}
	if p.Endpoint == "" {
		p.Endpoint = path
	}
	return p, info.GetType(), nil
}

// reject notifies a plugin of a registration error, and returns that error.
func (r *Registry) reject(ctx context.Context, client registration.RegistrationClient, why error) error {
	notifyErr := r.notifyStatus(ctx, client, &registration.RegistrationStatus{Error: why.Error()})
	return errors.Join(why, notifyErr)
}

func (r *Registry) notifyStatus(ctx context.Context, client registration.RegistrationClient, s *registration.RegistrationStatus) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	if _, err := client.NotifyRegistrationStatus(ctx, s); err != nil {
		return fmt.Errorf("notify the plugin of its registration status: %s", status.Convert(err).Message())
	}
	return nil
}

// types lists the plugin types that have a Handler.
func (r *Registry) types() string {
	var names []string
	for name := range r.cfg.Handlers {
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// quote truncates and quotes untrusted text for a message.
func quote(s string) string {
	if len(s) > 63 {
		s = s[:63] + "…"
	}
	return fmt.Sprintf("%q", s)
}

func dial(path string) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+path, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithAuthority("localhost"),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		}))
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", path, err)
	}
	return conn, nil
}
