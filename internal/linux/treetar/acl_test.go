package treetar

import (
	"slices"
	"testing"
)

// lookupInTest knows the user alice and the group "domain users".
func lookupInTest(tag aclTag, name string) (uint32, bool) {
	id, found := accounts{{tagUser, "alice"}: 1000, {tagGroup, "domain users"}: 513}[account{tag, name}]
	return id, found
}

type aclCase struct {
	text    string
	want    posixACL // nil if the text is invalid
	unknown []string
}

func aclCases() map[string]aclCase {
	owner, group, other := aclEntry{tagOwner, 6, noID}, aclEntry{tagOwningGroup, 4, noID}, aclEntry{tagOther, 0, noID}
	full := posixACL{owner, {tagUser, 1, 7}, {tagUser, 6, 1000}, group, {tagGroup, 5, 513}, {tagMask, 4, noID}, other}
	const base = "user::rw-,group::r--,other::---"
	return map[string]aclCase{
		"GNU tar": {
			text: "user::rw-\nuser:alice:rw-\t#effective:r--\nuser:7:--x\t\t#effective:---\ngroup::r--\ngroup:domain\\040users:r-x\nmask::r--\nother::---\n",
			want: full,
		},
		"bsdtar":             {text: base + ",user:bob:rw-:1000,user:7:--x,group:domain users:r-x:513,mask::r--", want: full},
		"the ID is decisive": {text: base + ",user:alice:r--:5,mask::r--", want: posixACL{owner, {tagUser, 4, 5}, group, {tagMask, 4, noID}, other}},
		"only the mode":      {text: base, want: posixACL{owner, group, other}},
		"no mask":            {text: base + ",user:5:-w-", want: posixACL{owner, {tagUser, 2, 5}, group, {tagMask, 6, noID}, other}},
		"unknown name":       {text: base + ",group:alice:rwx,mask::rwx", want: posixACL{owner, group, {tagMask, 7, noID}, other}, unknown: []string{"alice"}},
		"no owner":           {text: "group::r--,other::---"},
		"duplicate":          {text: base + ",user:alice:r--,user:1000:rw-"},
		"named mask":         {text: base + ",mask:alice:r--"},
		"bad permissions":    {text: base + ",user:5:rwz"},
		"too few fields":     {text: base + ",user"},
	}
}

func TestParseACL(t *testing.T) {
	for name, test := range aclCases() {
		got, unknown, err := parseACL(test.text, lookupInTest)
		if (err != nil) != (test.want == nil) {
			t.Errorf("%s: got error %v", name, err)
		}
		if !slices.Equal(got, test.want) || !slices.Equal(unknown, test.unknown) {
			t.Errorf("%s: got %v and %q, want %v and %q", name, got, unknown, test.want, test.unknown)
		}
	}
}

func FuzzParseACL(f *testing.F) {
	for _, test := range aclCases() {
		f.Add(test.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = decodeACL([]byte(text)) // must not panic
		parsed, _, err := parseACL(text, lookupInTest)
		if err != nil {
			return
		}
		if again, err := slices.Clone(parsed).normalize(); err != nil || !slices.Equal(again, parsed) {
			t.Errorf("%v is not normalized: %v, %v", parsed, again, err)
		}
		if decoded, err := decodeACL(parsed.encode()); err != nil || !slices.Equal(decoded, parsed) {
			t.Errorf("got %v, %v after encoding, want %v", decoded, err, parsed)
		}
	})
}
