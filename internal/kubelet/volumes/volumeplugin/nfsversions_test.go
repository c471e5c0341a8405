package volumeplugin

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestNegotiate(t *testing.T) {
	for _, tt := range []struct {
		name   string
		v4, v3 error
		tried  string
		want   error
	}{
		{"version 4", nil, nil, "4.2", nil},
		{"no version 4", unix.EPROTONOSUPPORT, nil, "4.2 4.1 4.0 3", nil},
		{"export outside the version 4 root", unix.ENOENT, nil, "4.2 3", nil},
		{"old server", unix.EPERM, nil, "4.2 3", nil},
		{"no such export", unix.ENOENT, unix.ENOENT, "4.2 3", unix.ENOENT},
		{"no version at all", unix.EINVAL, unix.EINVAL, "4.2 4.1 4.0 3", unix.EINVAL},
		{"version 4 is denied", unix.EACCES, nil, "4.2 4.1 4.0 3", nil},
		{"denied", unix.EACCES, unix.EACCES, "4.2 4.1 4.0 3", unix.EACCES},
		{"no response", unix.ETIMEDOUT, nil, "4.2", unix.ETIMEDOUT},
	} {
		var tried []string
		err := negotiate(nfsVersions, func(version string) error {
			tried = append(tried, strings.TrimPrefix(version, "vers="))
			if version == nfsV3 {
				return tt.v3
			}
			return tt.v4
		})
		if got := strings.Join(tried, " "); got != tt.tried || !errors.Is(err, tt.want) {
			t.Errorf("%s: tried %s: %v; want %s: %v", tt.name, got, err, tt.tried, tt.want)
		}
	}
}

func TestVersion3ErrorNamesRpcbind(t *testing.T) {
	for options, want := range map[string]bool{
		"": true, "vers=3": true, "nfsvers=3,hard": true, "v3": true,
		"nolock": false, "vers=3,nolock": false, "vers=4": false, "vers=4.1": false,
	} {
		o := parseNFSOptions([]string{options}, false)
		err := o.explain(o.versions[len(o.versions)-1], unix.ECONNREFUSED)
		if got := strings.Contains(err.Error(), "rpcbind on this host"); got != want || !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%q: got %v; want rpcbind to be named: %t", options, err, want)
		}
	}
}

func TestLocateThroughThePortmapper(t *testing.T) {
	listen := func() (net.Listener, string) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		testkit.Must(t, err)
		return l, strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	}
	portmapper, open := listen()
	nfs, closed := listen()
	testkit.Must(t, nfs.Close())
	o := nfsOptions{versions: nfsVersions, port: closed, portmapper: open}
	if _, versions, err := o.locate(t.Context(), "127.0.0.1"); err != nil || !slices.Equal(versions, []string{nfsV3}) {
		t.Errorf("got %v, %v; want version 3", versions, err)
	}
	testkit.Must(t, portmapper.Close())
	if _, _, err := o.locate(t.Context(), "127.0.0.1"); err == nil || !strings.Contains(err.Error(), closed) {
		t.Errorf("got %v, want an error about port %s", err, closed)
	}
}

func TestLookUpThroughTheNameService(t *testing.T) {
	dir := t.TempDir()
	// These are not valid DNS names, so Go's resolver fails without a query.
	const script = "#!/bin/sh\n[ \"$*\" = 'ahosts nas..local' ] && printf '127.0.0.7   STREAM nas\\n127.0.0.7   DGRAM\\n'\n"
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "getent"), []byte(script), 0o700))
	t.Setenv("PATH", dir)
	if got, err := lookUp(t.Context(), "ip", "nas..local"); err != nil || len(got) != 1 || got[0].String() != "127.0.0.7" {
		t.Errorf("got %v, %v; want 127.0.0.7", got, err)
	}
	if got, err := lookUp(t.Context(), "ip", "other..local"); err == nil {
		t.Errorf("got %v for an unknown name", got)
	}
}
