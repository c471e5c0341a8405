package fairshare

import "testing"

// fill acquires all slots that a client can get, and returns their number.
func fill(pool *Pool[int], client int) (slots int) {
	for pool.Acquire(client) {
		slots++
	}
	return slots
}

func TestClientGetsHalfOfTheFreeSlots(t *testing.T) {
	pool := New[int](100)
	for client, want := range []int{100, 50, 25} {
		if got := fill(pool, client); got != want {
			t.Errorf("client %d got %d slots, want %d", client, got, want)
		}
	}
}

func TestBusyClientsLeaveAShareOfTheSlots(t *testing.T) {
	const perClient, clients = 50, 9
	pool := New[int](perClient)
	// In each round, the work of each client ends, and the client takes all slots that it can get.
	for range 20 {
		for client := range clients {
			for range pool.held[client] {
				pool.Release(client)
			}
			fill(pool, client)
		}
	}
	if want := perClient / (clients + 1); pool.free < want {
		t.Errorf("%d slots are free, want at least %d; the clients hold %v", pool.free, want, pool.held)
	}
}
