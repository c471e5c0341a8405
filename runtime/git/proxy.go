package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/net/proxy"
)

func parseProxy(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil {
		return nil, errors.New("manifestRepository.proxy is not a URL") // url.Parse's error would quote the password
	}
	return u, nil
}

// dial opens a TCP connection, through a SOCKS or HTTP proxy unless proxyURL is empty.
func dial(ctx context.Context, proxyURL, address string) (net.Conn, error) {
	var direct net.Dialer
	if proxyURL == "" {
		return direct.DialContext(ctx, "tcp", address)
	}
	u, err := parseProxy(proxyURL)
	if err != nil {
		return nil, err
	}
	if u.Scheme != "http" {
		socks, err := proxy.FromURL(u, &direct)
		if err != nil {
			return nil, err
		}
		return socks.(proxy.ContextDialer).DialContext(ctx, "tcp", address)
	}

	proxyAddress := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80"))
	conn, err := direct.DialContext(ctx, "tcp", proxyAddress)
	if err != nil {
		return nil, fmt.Errorf("connect to the proxy: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if err := openTunnel(conn, u.User, address); err != nil {
		return nil, errors.Join(fmt.Errorf("connect through the proxy: %w", err), conn.Close())
	}
	return conn, nil
}

// openTunnel requests a connection to address from an HTTP proxy. user may be nil.
func openTunnel(conn net.Conn, user *url.Userinfo, address string) error {
	r := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		credentials := []byte(user.Username() + ":" + password)
		r.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString(credentials))
	}
	if err := r.Write(conn); err != nil {
		return err
	}

	// An SSH server speaks first, so a buffered read could swallow its first line.
	const maxHeaderBytes = 16 << 10
	var header strings.Builder
	for !strings.HasSuffix(header.String(), "\r\n\r\n") {
		if header.Len() > maxHeaderBytes {
			return errors.New("the response is too long")
		}
		if _, err := io.CopyN(&header, conn, 1); err != nil {
			return err
		}
	}
	statusLine, _, _ := strings.Cut(header.String(), "\r\n")
	_, status, _ := strings.Cut(statusLine, " ")
	if !strings.HasPrefix(status, "2") {
		return fmt.Errorf("the proxy responds with %s", status)
	}
	return nil
}
