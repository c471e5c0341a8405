package server

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// fakeJournalctl lists two units, and otherwise prints its arguments.
const fakeJournalctl = `#!/bin/sh
case $1 in
--field=*) echo containerd.service; echo holdfast-kubelet.service ;;
*) shift 3; echo "$@" ;;
esac
`

func TestLogQuery(t *testing.T) {
	logs, journalctl := logTree(t), filepath.Join(t.TempDir(), "journalctl")
	for file, content := range map[string]string{
		journalctl: fakeJournalctl, filepath.Join(logs, "proxy.log"): "of the proxy", filepath.Join(logs, "pods/pods.log"): "in a directory",
	} {
		if err := os.WriteFile(file, []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	r := newRig(t, func(cfg *Config) { cfg.SystemLogs, cfg.Journalctl, cfg.Policy.LogQuery = logs, journalctl, true })
	for _, tt := range []struct {
		query string
		code  int
		body  string
	}{
		{"?query=containerd", 200, "--unit=containerd"},
		{"?query=kubelet", 200, "--unit=kubelet --unit=holdfast-kubelet.service"},
		{
			"?query=containerd&sinceTime=1970-01-01T02:00:00%2B01:00&untilTime=1970-01-01T02:00:00Z&boot=-1&tailLines=5&pattern=a.b",
			200, "--since=@3600 --until=@7200 --boot=-1 --lines=5 --grep=a.b --unit=containerd",
		},
		{"?query=syslog", 200, "lines"},
		{"?query=proxy&query=containerd", 200, "--unit=containerd\nof the proxy"},
		{"?query=pods", 200, "in a directory"},
		{"?query=tainerd", 200, "log not found for tainerd"},
		{"?query=proxy&tailLines=1", 200, "try without specifying options"},
		{"?query=out", 200, "error getting log for out"},
		{"?query=/pods/a/0.log", 200, "of a pod"},
		{"syslog", 200, "lines"},
		{"?query=../secret", 406, "is not a file in the log directory"},
		{"?query=/out", 406, "is not a file in the log directory"},
		{"syslog?query=containerd", 406, "path not allowed in query mode"},
		{"?query=a+b", 406, "is not the name of a service"},
		{"?query=a&query=b&query=c&query=d&query=e", 406, "at most 4"},
		{"?query=a&query=/syslog", 406, "a file and service"},
		{"?query=/syslog&tailLines=1", 406, "file with options"},
		{"?tailLines=1", 406, "cannot be empty"},
		{"?query=a&boot=1", 406, "boot: "},
		{"?query=a&tailLines=100001", 406, "tailLines: "},
		{"?query=a&pattern=(", 406, "pattern: "},
		{"?query=a&sinceTime=2026-01-02T00:00:00Z&untilTime=2026-01-01T00:00:00Z", 406, "untilTime: "},
		{"?query=", 400, "may not be empty"},
		{"?query=a&sinceTime=today", 400, "sinceTime: "},
		{"?query=a&tailLines=all", 400, "tailLines: "},
	} {
		if code, body := r.get("/logs/" + tt.query); code != tt.code || !strings.Contains(body, tt.body) {
			t.Errorf("GET /logs/%s = %d %q, want %d %q", tt.query, code, body, tt.code, tt.body)
		}
	}

	off := newRig(t, func(cfg *Config) { cfg.SystemLogs, cfg.Journalctl = logs, journalctl })
	if code, body := off.get("/logs/?query=containerd"); code != 200 || strings.Contains(body, "--unit") {
		t.Errorf("without enableSystemLogQuery: got %d %q, want the directory", code, body)
	}
}

// FuzzLogQuery checks that a valid query gives journalctl only the intended options.
func FuzzLogQuery(f *testing.F) {
	f.Add("query=a&pattern=--file%3D/x&boot=-1&tailLines=3&sinceTime=2026-01-02T00:00:00Z")
	f.Fuzz(func(t *testing.T, raw string) {
		values, _ := url.ParseQuery(raw)
		q, err := parseLogQuery(values)
		if err != nil || q.validate() != nil {
			return
		}
		for _, arg := range q.filters() {
			if option, _, _ := strings.Cut(arg, "="); !slices.Contains([]string{"--since", "--until", "--boot", "--lines", "--grep"}, option) {
				t.Errorf("%q yields the argument %q", raw, arg)
			}
		}
		for _, name := range q.services {
			if strings.ContainsAny(name, "/*?[ \n") {
				t.Errorf("%q yields the service %q", raw, name)
			}
		}
	})
}
