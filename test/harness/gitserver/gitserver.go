// Package gitserver serves a repository with the host's git: over HTTPS with git-http-backend,
// and over SSH with git-upload-pack.
package gitserver

import (
	"encoding/pem"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Token is the password that the HTTPS server requires.
const Token = "glpat-s3cr3t-t0ken"

// A Server has one repository, and a work tree from which a test pushes to its branch main.
type Server struct {
	t     testing.TB
	netns string
	ip    string
	dir   string
	Work  string

	// URL, TokenFile and CAFile give access over HTTPS.
	URL, TokenFile, CAFile string
	// SSHURL, SSHKeyFile and KnownHostsFile give access over SSH.
	SSHURL, SSHKeyFile, KnownHostsFile string

	// Away makes the servers close each connection at once.
	Away atomic.Bool
	// Version0 makes the servers ignore a client's request for version 2 of the protocol.
	Version0 atomic.Bool
	// Stall makes the HTTPS server hang at each request for a commit.
	Stall atomic.Bool

	// Connections and Bytes count the traffic of both servers, without the headers of TCP and IP.
	Connections, Bytes atomic.Int64
	// Downloads counts the requests for a commit over HTTPS.
	Downloads atomic.Int64
}

// Start starts a server with an empty repository, on loopback. It stops when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	return StartIn(t, "")
}

// StartIn is like Start, on the loopback of the network namespace at the path netns.
func StartIn(t testing.TB, netns string) *Server {
	t.Helper()
	return StartAt(t, netns, "127.0.0.1")
}

// StartAt is like StartIn, on any address of the namespace. The HTTPS certificate is valid only for loopback.
func StartAt(t testing.TB, netns, ip string) *Server {
	t.Helper()
	testenv.Need(t, "git")
	s := &Server{t: t, netns: netns, ip: ip, dir: t.TempDir(), Work: t.TempDir()}
	s.Git("init", "--quiet", "--bare", "--initial-branch=main", s.repository())
	s.Git("init", "--quiet", "--initial-branch=main")
	s.Git("remote", "add", "origin", s.repository())
	s.startHTTPS()
	s.startSSH()
	return s
}

func (s *Server) repository() string { return filepath.Join(s.dir, "fleet.git") }

// Git runs git in the work tree, and returns its output.
func (s *Server) Git(args ...string) string {
	s.t.Helper()
	identity := []string{"-c", "user.name=Test", "-c", "user.email=test@example.com"}
	cmd := exec.CommandContext(s.t.Context(), "git", append(identity, args...)...)
	cmd.Dir = s.Work
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("git %s: %v\n%s", strings.Join(args, " "), err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// Commit writes files, commits the work tree and pushes it. An empty text deletes its file. It returns the
// commit's name.
func (s *Server) Commit(subject string, files map[string]string, flags ...string) string {
	s.t.Helper()
	for name, text := range files {
		path := filepath.Join(s.Work, name)
		if text == "" {
			s.must(os.Remove(path))
			continue
		}
		s.must(os.MkdirAll(filepath.Dir(path), 0o755))
		s.must(os.WriteFile(path, []byte(text), 0o644))
	}
	s.Git("add", "--all")
	s.Git(append([]string{"commit", "--quiet", "--allow-empty", "--message", subject}, flags...)...)
	return s.Push()
}

// Push makes the work tree's commit that of main, and returns its name.
func (s *Server) Push() string {
	s.t.Helper()
	s.Git("push", "--quiet", "--force", "origin", "HEAD:refs/heads/main")
	return s.Git("rev-parse", "HEAD")
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) writeFile(name string, content []byte) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	s.must(os.WriteFile(path, content, 0o600))
	return path
}

func (s *Server) startHTTPS() {
	git, err := exec.LookPath("git")
	s.must(err)
	backend := &cgi.Handler{
		Path: git, Args: []string{"http-backend"}, Stderr: io.Discard,
		Env: []string{"GIT_PROJECT_ROOT=" + s.dir, "GIT_HTTP_EXPORT_ALL=1"},
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != Token {
			http.Error(w, "wrong password "+password, http.StatusUnauthorized)
			return
		}
		if s.Version0.Load() {
			r.Header.Del("Git-Protocol")
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		r.Body = io.NopCloser(strings.NewReader(string(body)))
		if strings.Contains(string(body), "want ") {
			s.Downloads.Add(1)
			if s.Stall.Load() {
				<-r.Context().Done()
				return
			}
		}
		backend.ServeHTTP(w, r)
	}))
	s.must(server.Listener.Close())
	server.Listener = s.listen()
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // tests provoke failed handshakes
	server.StartTLS()
	s.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})

	s.URL = server.URL + "/fleet.git"
	s.TokenFile = s.writeFile("token", []byte(Token+"\n"))
	s.CAFile = s.writeFile("ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
}

func (s *Server) listen() net.Listener {
	l, err := testenv.ListenAt(s.t.Context(), s.netns, s.ip)
	s.must(err)
	return listener{l, s}
}

// A listener counts the traffic of a Server, and implements Away.
type listener struct {
	net.Listener
	server *Server
}

func (l listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		l.server.Connections.Add(1)
		if !l.server.Away.Load() {
			return countedConn{conn, &l.server.Bytes}, nil
		}
		_ = conn.Close() // that is the fault
	}
}

type countedConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

func (c countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.bytes.Add(int64(n))
	return n, err
}
