package treetar

import (
	"archive/tar"
	"os/user"
	"strconv"
)

type account struct {
	tag  aclTag // tagUser or tagGroup
	name string
}

// accounts maps names to IDs, and to noID if the name is unknown. GNU tar writes the users and
// groups of an ACL by name only.
type accounts map[account]uint32

// learn records the owner and the group of an entry. They show which IDs those names had where the
// archive was made, and files retain those IDs.
func (a accounts) learn(h *tar.Header) {
	a[account{tagUser, h.Uname}] = uint32(h.Uid)
	a[account{tagGroup, h.Gname}] = uint32(h.Gid)
}

// lookup is an idLookup. Like tar, it resorts to the users and groups of this host.
func (a accounts) lookup(tag aclTag, name string) (uint32, bool) {
	key := account{tag, name}
	id, known := a[key]
	if !known {
		id = key.idOnHost()
		a[key] = id
	}
	return id, id != noID
}

func (a account) idOnHost() uint32 {
	var text string
	if a.tag == tagUser {
		if found, err := user.Lookup(a.name); err == nil {
			text = found.Uid
		}
	} else if found, err := user.LookupGroup(a.name); err == nil {
		text = found.Gid
	}
	id, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return noID
	}
	return uint32(id)
}
