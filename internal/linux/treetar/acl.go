package treetar

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// An aclTag says whom an entry of a POSIX ACL applies to. The values are the kernel's, which
// demands entries in this order.
type aclTag uint16

const (
	tagOwner       aclTag = 0x01
	tagUser        aclTag = 0x02
	tagOwningGroup aclTag = 0x04
	tagGroup       aclTag = 0x08
	tagMask        aclTag = 0x10
	tagOther       aclTag = 0x20
)

const (
	aclVersion    = 2
	aclHeaderSize = 4
	aclEntrySize  = 8
	// noID is the ID of the entries that name neither a user nor a group.
	noID = math.MaxUint32
)

type aclEntry struct {
	tag         aclTag
	permissions uint16 // rwx, as in a mode
	id          uint32
}

// A posixACL is a list of entries in the kernel's order; see acl(5).
type posixACL []aclEntry

// An idLookup returns the ID for the name in a tagUser or tagGroup entry.
type idLookup func(tag aclTag, name string) (id uint32, found bool)

// errUnknownName is returned for an entry whose user or group has no known ID.
var errUnknownName = errors.New("unknown user or group")

// parseACL parses an ACL in text form. GNU tar writes a line for each entry, which may end in a
// comment. bsdtar separates the entries by commas, and appends the ID to each entry with a name:
//
//	user:alice:rw-	#effective:r--
//	user:alice:rw-:1000,mask::r--
//
// The entries whose names have no ID are left out of the ACL, and those names are returned.
func parseACL(text string, lookup idLookup) (acl posixACL, unknown []string, _ error) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "\t#")
		for field := range strings.SplitSeq(line, ",") {
			field = strings.TrimSpace(field)
			if field == "" {
				continue
			}
			entry, name, err := parseACLEntry(field, lookup)
			switch {
			case errors.Is(err, errUnknownName):
				unknown = append(unknown, name)
			case err != nil:
				return nil, nil, fmt.Errorf("entry %.60q: %w", field, err)
			default:
				acl = append(acl, entry)
			}
		}
	}
	acl, err := acl.normalize()
	return acl, unknown, err
}

// parseACLEntry parses TYPE:NAME:PERMISSIONS[:ID].
func parseACLEntry(text string, lookup idLookup) (_ aclEntry, name string, _ error) {
	fields := strings.Split(text, ":")
	if len(fields) != 3 && len(fields) != 4 {
		return aclEntry{}, "", errors.New("want TYPE:NAME:PERMISSIONS")
	}
	name = unescapeACLName(fields[1])
	tag, err := parseACLTag(fields[0], name != "")
	if err != nil {
		return aclEntry{}, "", err
	}

	permissions, err := parsePermissions(fields[2])
	if err != nil {
		return aclEntry{}, "", err
	}
	if name == "" {
		return aclEntry{tag, permissions, noID}, "", nil
	}

	// The archive's ID takes precedence over the name, as it does for the owner of a file.
	number := name
	if len(fields) == 4 {
		number = fields[3]
	}
	if id, err := strconv.ParseUint(number, 10, 32); err == nil && id != noID {
		return aclEntry{tag, permissions, uint32(id)}, name, nil
	}

	id, found := lookup(tag, name)
	if !found {
		return aclEntry{}, name, errUnknownName
	}
	return aclEntry{tag, permissions, id}, name, nil
}

func parseACLTag(text string, named bool) (aclTag, error) {
	switch {
	case text == "user" && named:
		return tagUser, nil
	case text == "user":
		return tagOwner, nil
	case text == "group" && named:
		return tagGroup, nil
	case text == "group":
		return tagOwningGroup, nil
	case text == "mask" && !named:
		return tagMask, nil
	case text == "other" && !named:
		return tagOther, nil
	default:
		return 0, errors.New("invalid type")
	}
}

func parsePermissions(text string) (uint16, error) {
	var permissions uint16
	for _, letter := range text {
		switch letter {
		case 'r':
			permissions |= 4
		case 'w':
			permissions |= 2
		case 'x':
			permissions |= 1
		case '-':
		default:
			return 0, errors.New("invalid permissions")
		}
	}
	return permissions, nil
}

// unescapeACLName decodes the octal escapes in which libacl writes spaces and separators.
func unescapeACLName(name string) string {
	decoded, err := strconv.Unquote(`"` + name + `"`)
	if err != nil {
		return name // bsdtar does not escape, so this backslash is part of the name.
	}
	return decoded
}

// normalize sorts the entries, adds a mask if one is required, and checks that the ACL is valid.
func (a posixACL) normalize() (posixACL, error) {
	for _, tag := range []aclTag{tagOwner, tagOwningGroup, tagOther} {
		if !a.has(tag) {
			return nil, errors.New("an entry for the owner, the owning group or others is missing")
		}
	}
	hasNames := a.has(tagUser) || a.has(tagGroup)
	if hasNames && !a.has(tagMask) {
		mask := a.permissions(tagUser) | a.permissions(tagOwningGroup) | a.permissions(tagGroup)
		a = append(a, aclEntry{tag: tagMask, permissions: mask, id: noID})
	}

	compare := func(x, y aclEntry) int { return cmp.Or(cmp.Compare(x.tag, y.tag), cmp.Compare(x.id, y.id)) }
	slices.SortFunc(a, compare)
	for i := 1; i < len(a); i++ {
		if compare(a[i-1], a[i]) == 0 {
			return nil, errors.New("an entry occurs twice")
		}
	}
	return a, nil
}

func (a posixACL) has(tag aclTag) bool {
	return slices.ContainsFunc(a, func(e aclEntry) bool { return e.tag == tag })
}

// permissions returns the union of the permissions of the entries with a tag.
func (a posixACL) permissions(tag aclTag) uint16 {
	var union uint16
	for _, e := range a {
		if e.tag == tag {
			union |= e.permissions
		}
	}
	return union
}

// owningGroupPermissions returns what the ACL effectively grants to the file's group.
func (a posixACL) owningGroupPermissions() uint16 {
	permissions := a.permissions(tagOwningGroup)
	if a.has(tagMask) {
		permissions &= a.permissions(tagMask)
	}
	return permissions
}

// encode returns the value of the ACL's extended attribute.
func (a posixACL) encode() []byte {
	data := binary.LittleEndian.AppendUint32(nil, aclVersion)
	for _, e := range a {
		data = binary.LittleEndian.AppendUint16(data, uint16(e.tag))
		data = binary.LittleEndian.AppendUint16(data, e.permissions)
		data = binary.LittleEndian.AppendUint32(data, e.id)
	}
	return data
}

// decodeACL is the inverse of encode.
func decodeACL(data []byte) (posixACL, error) {
	if len(data)%aclEntrySize != aclHeaderSize || binary.LittleEndian.Uint32(data) != aclVersion {
		return nil, errors.New("unknown binary format")
	}
	var acl posixACL
	for entry := range slices.Chunk(data[aclHeaderSize:], aclEntrySize) {
		acl = append(acl, aclEntry{
			tag:         aclTag(binary.LittleEndian.Uint16(entry)),
			permissions: binary.LittleEndian.Uint16(entry[2:]) & 0o7,
			id:          binary.LittleEndian.Uint32(entry[4:]),
		})
	}
	return acl, nil
}
