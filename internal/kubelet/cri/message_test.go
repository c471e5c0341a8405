package cri

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
)

const logHead = "2026-01-02T03:04:05.678901234Z "

func TestMessage(t *testing.T) {
	const (
		running  = runtimeapi.ContainerState_CONTAINER_RUNNING
		exited   = runtimeapi.ContainerState_CONTAINER_EXITED
		fallback = "FallbackToLogsOnError"
	)
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	log := write("log", logHead+"stdout F last words\n")
	link := filepath.Join(dir, "link")
	if err := os.Symlink(write("secret", "secret"), link); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		name   string
		state  runtimeapi.ContainerState
		code   int32
		reason string
		own    string // the runtime's message
		file   string // host path of the message file
		path   string // terminationMessagePath, if not the default
		policy string
		log    string
		want   string
	}{
		{name: "running", state: running, file: write("early", "not yet")},
		{name: "from the file", state: exited, file: write("file", "bye"), want: "bye"},
		{name: "relative path", state: exited, path: "dev/termination-log", file: write("relative", "bye"), want: "bye"},
		{name: "runtime and file", state: exited, own: "killed", file: write("both", "bye"), want: "killed: bye"},
		{name: "runtime alone", state: exited, own: "killed", want: "killed"},
		{name: "no file", state: exited, file: filepath.Join(dir, "none")},
		{name: "file too long", state: exited, file: write("long", "cut"+strings.Repeat("x", 4096)), want: strings.Repeat("x", 4096)},
		{name: "file is a link", state: exited, file: link, want: "cannot read termination message: open " + link + ": too many levels of symbolic links"},
		{name: "file is a directory", state: exited, file: dir, want: "cannot read termination message: " + dir + " is not a regular file"},
		{name: "not text", state: exited, file: write("bytes", "a\xffb"), want: "a\uFFFDb"},
		{name: "log after an error", state: exited, code: 1, policy: fallback, log: log, want: "last words\n"},
		{name: "file before log", state: exited, code: 1, policy: fallback, log: log, file: write("first", "bye"), want: "bye"},
		{name: "empty file, then log", state: exited, code: 1, policy: fallback, log: log, file: write("empty", ""), want: "last words\n"},
		{name: "log without an error", state: exited, policy: fallback, log: log},
		{name: "policy without log fallback", state: exited, code: 1, policy: "File", log: log},
		{name: "never started", state: exited, code: 128, reason: "StartError", own: "no such program", policy: fallback, log: log, want: "no such program"},
		{name: "no log", state: exited, code: 1, policy: fallback, log: filepath.Join(dir, "none")},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := &runtimeapi.ContainerStatus{
				State: test.state, ExitCode: test.code, Reason: test.reason, Message: test.own, LogPath: test.log,
				Annotations: map[string]string{runtimelabels.TerminationPolicy: test.policy},
			}
			if test.file != "" {
				c.Annotations[runtimelabels.TerminationMessagePath] = cmp.Or(test.path, "/dev/termination-log")
				c.Mounts = []*runtimeapi.Mount{
					{ContainerPath: "/data", HostPath: dir},
					{ContainerPath: "/dev/termination-log", HostPath: test.file},
				}
			}
			if got := message(t.Context(), c); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestLogTail(t *testing.T) {
	var many strings.Builder
	for i := range 100 {
		fmt.Fprintf(&many, "%sstdout F %d\n", logHead, i)
	}
	var last strings.Builder
	for i := 20; i < 100; i++ {
		fmt.Fprintf(&last, "%d\n", i)
	}
	for _, test := range []struct{ name, log, want string }{
		{"nothing", "", ""},
		{"both streams", logHead + "stdout F a\n" + logHead + "stderr F b\n", "a\nb\n"},
		{"partial lines", logHead + "stdout P a\n" + logHead + "stdout F b\n", "ab\n"},
		{"tag with an attribute", logHead + "stdout P:x a\n" + logHead + "stdout F b\n", "ab\n"},
		{"empty line", logHead + "stdout F \n", "\n"},
		{"spaces kept", logHead + "stdout F  a  b \n", " a  b \n"},
		{"first line cut", "4:05Z stdout F a\n" + logHead + "stdout F b\n", "b\n"},
		{"last line without its end", logHead + "stdout F a", "a\n"},
		{"not a log", "hello world, how are you\n", ""},
		{"long last line", logHead + "stdout F " + strings.Repeat("x", 16000) + "\n", strings.Repeat("x", maxMessageLog-1) + "\n"},
		{"wide characters", logHead + "stdout F " + strings.Repeat("é", 2000) + "\n", strings.Repeat("é", maxMessageLog/2-1) + "\n"},
		{"most lines", many.String(), last.String()},
	} {
		t.Run(test.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "log")
			if err := os.WriteFile(path, []byte(test.log), 0o600); err != nil {
				t.Fatal(err)
			}
			if got, err := logTail(t.Context(), path); got != test.want || err != nil {
				t.Errorf("got %q, %v; want %q", got, err, test.want)
			}
		})
	}
}
