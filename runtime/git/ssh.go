package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

// An sshConnection is a session that runs git-upload-pack. It reads the command's output.
type sshConnection struct {
	client *ssh.Client
	stdin  io.Writer
	stdout io.Reader
	stderr io.Reader
}

func (r request) sshAddress() string {
	server := url.URL{Host: r.Host}
	return net.JoinHostPort(strings.ToLower(server.Hostname()), cmp.Or(server.Port(), "22"))
}

func dialSSH(ctx context.Context, req request) (*sshConnection, error) {
	address := req.sshAddress()
	config, err := sshConfig(req, address)
	if err != nil {
		return nil, err
	}

	conn, err := dial(ctx, req.Proxy, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // package ssh takes no context
	secured, channels, requests, err := ssh.NewClientConn(conn, address, config)
	if err != nil {
		return nil, describeHandshake(err, req)
	}

	c := &sshConnection{client: ssh.NewClient(secured, channels, requests)}
	if err := c.start(req.Path); err != nil {
		return nil, errors.Join(fmt.Errorf("run git-upload-pack: %w", err), c.client.Close())
	}
	return c, nil
}

func sshConfig(req request, address string) (*ssh.ClientConfig, error) {
	key, err := ssh.ParsePrivateKey(req.Files[req.SSHKeyFile])
	if err != nil {
		return nil, fmt.Errorf("manifestRepository.sshKeyFile: %s is damaged, or its type of key is not supported: %w", req.SSHKeyFile, err)
	}
	hosts, err := parseKnownHosts(string(req.Files[req.KnownHostsFile]))
	if err != nil {
		return nil, fmt.Errorf("manifestRepository.knownHostsFile: %w", err)
	}
	if !hosts.has(hosts.entry(address)) {
		return nil, unknownHostError(req)
	}
	return &ssh.ClientConfig{
		User:              cmp.Or(req.User, "git"),
		Auth:              []ssh.AuthMethod{ssh.PublicKeys(key)},
		HostKeyCallback:   hosts.check,
		HostKeyAlgorithms: hosts.algorithms(address),
	}, nil
}

func unknownHostError(req request) error {
	return fmt.Errorf("manifestRepository.knownHostsFile: %s has no key of %s on a valid line; add the output of ssh-keyscan, after comparing it with the server's fingerprint", req.KnownHostsFile, req.Host)
}

func describeHandshake(err error, req request) error {
	keyErr, isKeyErr := errors.AsType[*knownhosts.KeyError](err)
	switch {
	case isKeyErr && len(keyErr.Want) == 0:
		return unknownHostError(req)
	case isKeyErr:
		return fmt.Errorf("the host key of %s differs from the key in %s; replace that only if the server's key is known to have changed", req.Host, req.KnownHostsFile)
	case strings.Contains(err.Error(), "unable to authenticate"):
		return fmt.Errorf("the server rejects the key in %s; add its public key to the repository's deploy keys", req.SSHKeyFile)
	default:
		return err
	}
}

func (c *sshConnection) start(path string) error {
	session, err := c.client.NewSession()
	if err != nil {
		return err
	}
	_ = session.Setenv("GIT_PROTOCOL", "version=2") // a server that rejects it speaks version 0

	c.stdin, err = session.StdinPipe()
	if err != nil {
		return err
	}
	c.stdout, err = session.StdoutPipe()
	if err != nil {
		return err
	}
	c.stderr, err = session.StderrPipe()
	if err != nil {
		return err
	}

	quotedPath := "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
	return session.Start("git-upload-pack " + quotedPath)
}

// Read reads the command's output. Every response marks its own end, so the end of the output is a
// failure, which the command explains on standard error.
func (c *sshConnection) Read(p []byte) (int, error) {
	n, err := c.stdout.Read(p)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	message, _ := io.ReadAll(io.LimitReader(c.stderr, 500)) // without it, the error is only less helpful
	if len(message) == 0 {
		return n, err
	}
	return n, fmt.Errorf("the server reports: %s", message)
}

func (c *sshConnection) greeting(context.Context) (io.Reader, error) { return c, nil }

func (c *sshConnection) send(_ context.Context, body []byte, _ bool) (io.Reader, error) {
	_, err := c.stdin.Write(body)
	return c, err
}

func (c *sshConnection) close() {
	// The flush only keeps the server from logging an error, so neither step matters to the result.
	_, _ = io.WriteString(c.stdin, flushPacket)
	_ = c.client.Close()
}
