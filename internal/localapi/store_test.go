package localapi

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
)

// serveChild runs a server in a child process and waits until it is ready.
func serveChild(t *testing.T, dir string) (*exec.Cmd, *kubernetes.Clientset) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), childDir+"="+dir)
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "ready\n" {
		t.Fatalf("child said %q, %v", line, err)
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", filepath.Join(dir, "admin.kubeconfig"))
	if err != nil {
		t.Fatal(err)
	}
	return cmd, clientFor(t, cfg)
}

// Acknowledged writes and the certificates survive kill -9.
func TestKill(t *testing.T) {
	dir := t.TempDir()
	cmd, client := serveChild(t, dir)
	const count = 50
	for i := range count {
		c := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("c%d", i)}}
		if _, err := client.CoreV1().ConfigMaps("default").Create(t.Context(), c, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil {
		t.Fatal("the killed server exited successfully")
	}
	s, err := New(testConfig(dir, testLog))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	<-s.Ready()
	list, err := clientFor(t, s.AdminConfig()).CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for i := range list.Items {
		if strings.HasPrefix(list.Items[i].Name, "c") { // skip kube-root-ca.crt, which is created asynchronously
			found++
		}
	}
	if found != count {
		t.Errorf("%d config maps, want %d", found, count)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestStoreErrors damages a store in many ways. Each gives an error with its cause and remedy, and
// none crashes the process.
func TestStoreErrors(t *testing.T) {
	made := t.TempDir() // a store with objects
	cmd, client := serveChild(t, made)
	t.Run("in use", func(t *testing.T) {
		checkRun(t, made, etcdstore.ErrLocked, "holdfast down")
	})
	for i := range 20 {
		c := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("c%d", i)}, Data: map[string]string{"k": strings.Repeat("x", 20_000)}}
		if _, err := client.CoreV1().ConfigMaps("default").Create(t.Context(), c, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := cmd.Process.Signal(unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}

	garbage := strings.Repeat("garbage ", 10000)
	for _, tc := range []struct {
		name   string
		damage func(t *testing.T, dir string)
		want   error
		says   string
	}{
		{"newer", func(t *testing.T, dir string) { write(t, dir, "format", "2\n") }, etcdstore.ErrNewerFormat, "install the newer Holdfast again"},
		{"no version", func(t *testing.T, dir string) { write(t, dir, "format", "x") }, etcdstore.ErrDamaged, "format contains"},
		{"database garbled", func(t *testing.T, dir string) { write(t, dir, "member/snap/db", garbage) }, etcdstore.ErrDamaged, "member/snap/db"},
		{"database empty", func(t *testing.T, dir string) { write(t, dir, "member/snap/db", "") }, etcdstore.ErrDamaged, "member/snap/db"},
		{"database truncated", func(t *testing.T, dir string) {
			if err := os.Truncate(filepath.Join(dir, "member/snap/db"), 200_000); err != nil {
				t.Fatal(err)
			}
		}, etcdstore.ErrDamaged, "is truncated: it has 200000 of "},
		{"pages of the database garbled", func(t *testing.T, dir string) {
			overwrite(t, filepath.Join(dir, "member/snap/db"), 8192, strings.Repeat("garbage ", 20_000))
		}, etcdstore.ErrDamaged, "member/snap/db"},
		{"database gone", func(t *testing.T, dir string) { remove(t, dir, "member/snap/db") }, etcdstore.ErrDamaged, "member/snap/db is missing"},
		{"database is a directory", func(t *testing.T, dir string) {
			remove(t, dir, "member/snap/db")
			if err := os.Mkdir(filepath.Join(dir, "member/snap/db"), 0o700); err != nil {
				t.Fatal(err)
			}
		}, etcdstore.ErrDamaged, "member/snap/db"},
		{"log garbled", func(t *testing.T, dir string) { write(t, dir, firstLog(t, dir), garbage) }, etcdstore.ErrDamaged, "member/wal"},
		{"record of the log garbled", func(t *testing.T, dir string) {
			// The offsets of records vary, and damage to a record's header gives another error.
			file := filepath.Join(dir, firstLog(t, dir))
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			inValue := strings.Index(string(data), strings.Repeat("x", 100))
			overwrite(t, file, int64(inValue), "garbage")
		}, etcdstore.ErrDamaged, "crc mismatch"},
		{"log empty", func(t *testing.T, dir string) { write(t, dir, firstLog(t, dir), "") }, etcdstore.ErrDamaged, "etcd"},
		{"log gone", func(t *testing.T, dir string) { remove(t, dir, "member/wal") }, etcdstore.ErrDamaged, "member/wal contains no write-ahead log"},
		{"only the format file", func(t *testing.T, dir string) { remove(t, dir, "member") }, etcdstore.ErrDamaged, "member/snap/db is missing"},
		{"log from another store", func(t *testing.T, dir string) {
			remove(t, dir, firstLog(t, dir))
			write(t, dir, "member/wal/0000000000000001-0000000000000fff.wal", "")
		}, etcdstore.ErrDamaged, "the log in "},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(filepath.Join(dir, "etcd"), os.DirFS(filepath.Join(made, "etcd"))); err != nil {
				t.Fatal(err)
			}
			tc.damage(t, filepath.Join(dir, "etcd"))
			checkRun(t, dir, tc.want, tc.says)
			if errors.Is(tc.want, etcdstore.ErrDamaged) {
				checkRun(t, dir, tc.want, "holdfast restore")
			}
		})
	}

	t.Run("not a directory", func(t *testing.T) {
		dir := t.TempDir()
		write(t, dir, "etcd", "")
		checkRun(t, dir, unix.ENOTDIR, "create the store's directory")
	})
	t.Run("socket path", func(t *testing.T) {
		s, err := New(func() Config {
			c := testConfig(t.TempDir(), testLog)
			c.RunDir = filepath.Join(c.RunDir, strings.Repeat("x", 100))
			return c
		}())
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "choose a shorter run directory") {
			t.Errorf("got %v", err)
		}
	})
}

func firstLog(t *testing.T, dir string) string {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "member/wal/*.wal"))
	if err != nil || len(logs) == 0 {
		t.Fatal("no log: ", err)
	}
	return filepath.Join("member/wal", filepath.Base(logs[0]))
}

func overwrite(t *testing.T, file string, at int64, data string) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte(data), at)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, dir, path string) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(dir, path)); err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, dir, file, data string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, file), []byte(data), 0o600); err != nil {
		t.Fatal(err)
	}
}

// checkRun runs a server that cannot start, and checks the error and its remedy.
func checkRun(t *testing.T, dir string, want error, remedy string) {
	t.Helper()
	s, err := New(testConfig(dir, testLog))
	if err != nil {
		t.Fatal(err)
	}
	err = s.Run(t.Context())
	if !errors.Is(err, want) || !strings.Contains(err.Error(), remedy) {
		t.Errorf("got %v\nwant %v, with %q", err, want, remedy)
	}
}

func TestConfigErrors(t *testing.T) {
	ok := testConfig(t.TempDir(), testLog)
	for _, tc := range []struct {
		name   string
		change func(*Config)
		want   string
	}{
		{"no directory", func(c *Config) { c.DataDir = "" }, "DataDir is empty"},
		{"no node", func(c *Config) { c.NodeName = "" }, "NodeName is empty"},
		{"not loopback", func(c *Config) { c.Listen = []string{"192.0.2.1:0"} }, "must be a loopback"},
		{"no port", func(c *Config) { c.Listen = []string{"127.0.0.1"} }, "missing port"},
		{"bad CIDR", func(c *Config) { c.ServiceCIDR = "10.96.0.0" }, "service CIDR"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := ok
			tc.change(&cfg)
			if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}

func testEventsExpire(t *testing.T, s *Server) {
	client := clientFor(t, s.AdminConfig())
	event := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: "expires", Namespace: "default"},
		InvolvedObject: corev1.ObjectReference{Namespace: "default"},
	}
	if _, err := client.CoreV1().Events("default").Create(t.Context(), event, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	store := s.store.Load().Client()
	got, err := store.Get(t.Context(), etcdstore.KeyPrefix+"/events/default/expires")
	if err != nil || len(got.Kvs) != 1 {
		t.Fatal(got, err)
	}
	lease, err := store.TimeToLive(t.Context(), clientv3.LeaseID(got.Kvs[0].Lease))
	if err != nil {
		t.Fatal(err)
	}
	if least, most := int64(eventTTL.Seconds()), int64(eventTTL.Seconds())+120; lease.GrantedTTL < least || lease.GrantedTTL > most {
		t.Errorf("an event lives %d s, want %d", lease.GrantedTTL, least)
	}
}
