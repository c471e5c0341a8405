package main

import (
	"net"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/packets"
)

// serveMQTT accepts one client, and acknowledges its message with a reason code.
func serveMQTT(t *testing.T, reason byte) (address string, received <-chan string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	messages := make(chan string, 1)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for {
			packet, err := packets.ReadPacket(conn)
			if err != nil {
				return
			}
			switch content := packet.Content.(type) {
			case *packets.Connect:
				response := &packets.Connack{Properties: &packets.Properties{}}
				if content.Username == "unknown" || !strings.HasPrefix(content.ClientID, "holdfast") {
					response.ReasonCode = packets.ConnackBadUsernameOrPassword
				}
				_, _ = response.WriteTo(conn)
			case *packets.Publish:
				messages <- string(content.Payload)
				_, _ = (&packets.Puback{PacketID: content.PacketID, ReasonCode: reason, Properties: &packets.Properties{}}).WriteTo(conn)
			}
		}
	}()
	return listener.Addr().String(), messages
}

func TestMQTT(t *testing.T) {
	m := message{"title", "text"}
	address, received := serveMQTT(t, packets.PubackSuccess)
	if err := send("mqtt://"+address+"/home/node", m, network); err != nil {
		t.Fatal(err)
	}
	if got := <-received; got != "title\ntext" {
		t.Errorf("the broker received %q", got)
	}

	address, _ = serveMQTT(t, packets.PubackNotAuthorized)
	if err := send("mqtt://"+address+"/home/node", m, network); err == nil || !strings.Contains(err.Error(), "authorized") {
		t.Errorf("got %v, want the broker's refusal", err)
	}
}

func TestMQTTRefusal(t *testing.T) {
	t.Parallel() // The library waits for ten seconds.
	address, _ := serveMQTT(t, packets.PubackSuccess)
	if err := send("mqtt://unknown:x@"+address+"/node", message{"title", "text"}, network); err == nil || !strings.Contains(err.Error(), "Bad User Name") {
		t.Errorf("got %v, want the broker's reason", err)
	}
}
