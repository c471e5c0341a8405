package portregistry

import (
	"maps"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
)

// A Hold is a request that has been granted. Lists of holds are in the order of granting.
type Hold struct {
	hostport.Request
	// Application is set while the applied revision of that application has the request.
	Application string `json:"application,omitempty"`
	// Borrowed is set for a Service that came after a process, or after a firewall rule of other software. The
	// node cannot know whether that software has gone or is restarting, so the Service yields whenever it returns.
	Borrowed bool `json:"borrowed,omitempty"`
}

func (h Hold) equal(o Hold) bool {
	return h.Port == o.Port && h.Owner == o.Owner && maps.Equal(h.Labels, o.Labels) && h.HostNetwork == o.HostNetwork &&
		h.Application == o.Application && h.Borrowed == o.Borrowed
}

// Grants reports whether h entitles the owner of a request to its port.
func (h Hold) Grants(r hostport.Request) bool { return h.Owner == r.Owner && h.Covers(r.Port) }

// Concerns reports whether h and a request have the same owner and port, on whichever addresses.
func (h Hold) Concerns(r hostport.Request) bool { return h.Owner == r.Owner && h.SameNumber(r.Port) }

// An Index has the positions in a list of holds, by protocol and port number. Only holds of the same number can
// concern a request, and one Service can have thousands of ports.
type Index map[hostport.Port][]int

// NewIndex returns the index of holds.
func NewIndex(holds []Hold) Index {
	index := Index{}
	for i, h := range holds {
		index[numberOf(h.Port)] = append(index[numberOf(h.Port)], i)
	}
	return index
}

// At returns, in order, the positions of the holds that differ from a port at most in their addresses.
func (x Index) At(port hostport.Port) []int { return x[numberOf(port)] }

func numberOf(port hostport.Port) hostport.Port {
	return hostport.Port{Protocol: port.Protocol, Number: port.Number}
}

// find returns the hold that grants a request.
func find(holds []Hold, r hostport.Request) (Hold, bool) {
	i := slices.IndexFunc(holds, func(h Hold) bool { return h.Grants(r) })
	if i < 0 {
		return Hold{}, false
	}
	return holds[i], true
}

// conflicts returns a conflict for each hold that stands in the way of a request.
func conflicts(holds []Hold, requests []hostport.Request) []hostport.Conflict {
	var all []hostport.Conflict
	for _, r := range ungranted(holds, requests) {
		for _, h := range holds {
			if yields := h.Borrowed && r.HostNetwork; !yields && r.Displaces(h.Request) && !sharesPort(r, h) {
				all = append(all, hostport.Conflict{Request: r, Holder: h.Owner})
			}
		}
	}
	return all
}

// ungranted returns the requests that no hold grants.
func ungranted(holds []Hold, requests []hostport.Request) []hostport.Request {
	index := NewIndex(holds)
	return slices.DeleteFunc(slices.Clone(requests), func(r hostport.Request) bool {
		return slices.ContainsFunc(index.At(r.Port), func(i int) bool { return holds[i].Grants(r) })
	})
}

// grant adds holds for the requests of one pod. They replace the holds of their owner on other addresses.
func grant(holds []Hold, requests []hostport.Request) []Hold {
	for _, r := range requests {
		granted := Hold{Request: r}
		if own, ok := find(holds, r); ok {
			granted.Application = own.Application
		}
		if i := slices.IndexFunc(holds, func(h Hold) bool { return h.Owner == r.Owner && h.Port == r.Port }); i >= 0 {
			holds[i] = granted
		} else {
			holds = append(holds, granted)
		}
	}
	return slices.DeleteFunc(holds, func(h Hold) bool {
		isRequested := slices.ContainsFunc(requests, func(r hostport.Request) bool { return r.Port == h.Port })
		return slices.ContainsFunc(requests, h.Concerns) && !isRequested
	})
}

// reserve sets the Application of each hold. If an application has moved a port to another of its objects, as by
// a rename, that object gets a hold too, ahead of any object that waits for the port.
func reserve(holds []Hold, reservations []hostport.Reservation) []Hold {
	var next []Hold
	for _, h := range holds {
		declares := func(r hostport.Reservation) bool { return slices.ContainsFunc(r.Requests, h.Concerns) }
		if i := slices.IndexFunc(reservations, declares); i >= 0 {
			h.Application = reservations[i].Application
			next = append(next, h)
			continue
		}

		var own hostport.Reservation
		if i := slices.IndexFunc(reservations, func(r hostport.Reservation) bool { return r.Application == h.Application }); i >= 0 {
			own = reservations[i]
		}
		i := slices.IndexFunc(own.Requests, func(r hostport.Request) bool { return r.SameNumber(h.Port) })
		if i >= 0 || !own.Partial {
			h.Application = ""
		}
		next = append(next, h)
		if i < 0 {
			continue
		}

		heir := Hold{Request: own.Requests[i], Application: own.Application}
		heir.Port = h.Port
		heir.Borrowed = h.Borrowed && heir.IsService()
		if _, isHolder := find(holds, heir.Request); !isHolder {
			next = append(next, heir)
		}
	}
	return next
}

// contested returns the holds that overlap a request of another owner.
func contested(holds []Hold, requests []hostport.Request) []Hold {
	byNumber := map[hostport.Port][]hostport.Request{}
	for _, r := range requests {
		byNumber[numberOf(r.Port)] = append(byNumber[numberOf(r.Port)], r)
	}
	return slices.DeleteFunc(slices.Clone(holds), func(h Hold) bool {
		return !slices.ContainsFunc(byNumber[numberOf(h.Port)], func(r hostport.Request) bool { return r.Owner != h.Owner && r.Overlaps(h.Port) })
	})
}
