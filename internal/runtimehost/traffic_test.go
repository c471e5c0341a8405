package runtimehost

import (
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestTrafficOutlastsItsConnections(t *testing.T) {
	var line traffic
	for i, received := range []map[socketInode]uint64{{1: 500}, {1: 600, 2: 100}, {2: 200, 3: 100}} {
		line.update(time.Unix(int64(2*i), 0), received)
	}
	if got := line.rate(time.Unix(4, 0)); got != 100 {
		t.Errorf("got %d bytes per second, want 100", got)
	}
}

func TestDivideTraffic(t *testing.T) {
	for name, test := range map[string]struct {
		total  int64
		shares []share
		want   []int64
	}{
		"many layers, none has grown yet": {300, []share{{0, 30}}, []int64{300}},
		"one small layer has grown":       {300, []share{{2, 29}}, []int64{300}},
		"all layers grow at once":         {300, []share{{9000, 30}}, []int64{300}},
		"two images with many layers":     {300, []share{{0, 20}, {0, 10}}, []int64{200, 100}},
		"a fast and a stalled download":   {300, []share{{300, 1}, {0, 1}}, []int64{300, 0}},
		"one waits for its manifest":      {300, []share{{0, 30}, {0, 0}}, []int64{300, 0}},
		"all layers are being unpacked":   {300, []share{{0, 0}}, []int64{0}},
		"the traffic is unknown":          {0, []share{{300, 1}, {0, 1}}, []int64{300, 0}},
	} {
		if got := divideTraffic(test.total, test.shares); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestReceivedBytes(t *testing.T) {
	const request, response = 4321, 1234
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	defer func() { testkit.Must(t, listener.Close()) }()
	client, err := net.Dial("tcp", listener.Addr().String())
	testkit.Must(t, err)
	defer client.Close()
	server, err := listener.Accept()
	testkit.Must(t, err)
	defer server.Close()

	send := func(from, to net.Conn, size int) {
		_, err := from.Write(make([]byte, size))
		testkit.Must(t, err)
		_, err = io.ReadFull(to, make([]byte, size))
		testkit.Must(t, err)
	}
	send(client, server, request)
	send(server, client, response)

	received, err := receivedBytes(os.Getpid())
	testkit.Must(t, err)
	if got := slices.Collect(maps.Values(received)); !slices.Contains(got, response) || slices.Contains(got, request) {
		t.Errorf("got %v, want the %d bytes of the outgoing connection, and not those of the incoming one", got, response)
	}
}
