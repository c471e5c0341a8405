package gitserver

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

func (s *Server) startSSH() {
	_, userKey, err := ed25519.GenerateKey(nil)
	s.must(err)
	user := s.signer(userKey)
	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(key.Marshal(), user.PublicKey().Marshal()) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}}

	// Like a real server, this one has several keys, of which a client knows one.
	_, knownKey, err := ed25519.GenerateKey(nil)
	s.must(err)
	otherKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.must(err)
	config.AddHostKey(s.signer(knownKey))
	config.AddHostKey(s.signer(otherKey))

	l := s.listen()
	var running sync.WaitGroup
	s.t.Cleanup(func() {
		s.must(l.Close())
		running.Wait()
	})
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { s.serveSSH(conn, config) })
		}
	})

	block, err := ssh.MarshalPrivateKey(userKey, "")
	s.must(err)
	s.SSHURL = "ssh://git@" + l.Addr().String() + s.repository()
	s.SSHKeyFile = s.writeFile("id", pem.EncodeToMemory(block))
	s.KnownHostsFile = s.writeFile("known_hosts", []byte(knownhosts.Line([]string{l.Addr().String()}, s.signer(knownKey).PublicKey())+"\n"))
}

func (s *Server) signer(key any) ssh.Signer {
	signer, err := ssh.NewSignerFromKey(key)
	s.must(err)
	return signer
}

// serveSSH serves one connection. Its errors are the client's to report.
func (s *Server) serveSSH(conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()
	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(requests)
	for offered := range channels {
		if channel, requests, err := offered.Accept(); err == nil {
			s.serveSession(channel, requests)
		}
	}
}

// serveSession runs the client's command with git-shell, as an account for git does.
func (s *Server) serveSession(channel ssh.Channel, requests <-chan *ssh.Request) {
	defer func() { _ = channel.Close() }() // the client may have closed it
	env := os.Environ()
	for request := range requests {
		var variable struct{ Name, Value string }
		var command struct{ Line string }
		switch {
		case request.Type == "env" && !s.Version0.Load() && ssh.Unmarshal(request.Payload, &variable) == nil:
			env = append(env, variable.Name+"="+variable.Value)
			_ = request.Reply(true, nil)
		case request.Type == "exec" && ssh.Unmarshal(request.Payload, &command) == nil:
			_ = request.Reply(true, nil)
			s.runCommand(channel, command.Line, env)
			return
		default:
			_ = request.Reply(false, nil)
		}
	}
}

func (s *Server) runCommand(channel ssh.Channel, line string, env []string) {
	cmd := exec.CommandContext(s.t.Context(), "git", "shell", "-c", line)
	cmd.Env = env
	cmd.Stdout = channel
	cmd.Stderr = channel.Stderr()
	stdin, err := cmd.StdinPipe() // with cmd.Stdin, Run would wait for the client to close it
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(stdin, channel)
		_ = stdin.Close()
	}()
	_ = cmd.Run()
}
