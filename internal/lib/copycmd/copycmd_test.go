package copycmd

import (
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestCopyKeepsMetadata runs each form of the command.
func TestCopyKeepsMetadata(t *testing.T) {
	for name, tc := range map[string]struct {
		to   string
		copy func(from, to string) Copy
	}{
		"as another path": {"new", func(from, to string) Copy { return Copy{From: from, As: to} }},
		"to a reader": {"new", func(from, to string) Copy {
			return Copy{From: from, Reader: shellword.Command("tar --acls --xattrs --xattrs-include='*' -xpC", to)}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			from, to := filepath.Join(dir, "old"), filepath.Join(dir, tc.to)
			writeSample(t, from)
			testkit.Must(t, os.Mkdir(to, 0o755))

			run(t, tc.copy(from, to))
			if diff := cmp.Diff(describe(t, to+"/photo"), describe(t, from+"/photo")); diff != "" {
				t.Errorf("the copy (-got +want):\n%s", diff)
			}
		})
	}
}

func run(t *testing.T, c Copy) {
	t.Helper()
	command := c.Command().String()
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

const sampleSize = 64 << 20

// writeSample writes a file with a hole, an ACL and extended attributes.
func writeSample(t *testing.T, dir string) {
	t.Helper()
	name := dir + "/photo"
	testkit.WriteFile(t, name, "data")
	testkit.Must(t, os.Truncate(name, sampleSize))

	// The kernel's form of "user::rw-,user:1000:rw-,group::r--,mask::rw-,other::---".
	const version, noID = 2, 1<<32 - 1
	acl := binary.LittleEndian.AppendUint32(nil, version)
	for _, entry := range [][3]uint32{{0x01, 6, noID}, {0x02, 6, 1000}, {0x04, 4, noID}, {0x10, 6, noID}, {0x20, 0, noID}} {
		acl = binary.LittleEndian.AppendUint32(acl, entry[0]|entry[1]<<16)
		acl = binary.LittleEndian.AppendUint32(acl, entry[2])
	}

	attributes := map[string][]byte{"system.posix_acl_access": acl, "user.id": []byte("42")}
	if os.Geteuid() == 0 {
		attributes["trusted.id"] = []byte("43")
	}
	for key, value := range attributes {
		if err := unix.Setxattr(name, key, value, 0); errors.Is(err, unix.ENOTSUP) {
			testenv.Lack(t, "xattrs", err)
		} else {
			testkit.Must(t, err)
		}
	}
}

type metadata struct {
	Mode       uint32
	HasHole    bool
	Attributes map[string]string
}

func describe(t *testing.T, name string) metadata {
	t.Helper()
	var stat unix.Stat_t
	testkit.Must(t, unix.Stat(name, &stat))
	m := metadata{Mode: stat.Mode, HasHole: stat.Blocks*512 < sampleSize, Attributes: map[string]string{}}

	buffer := make([]byte, 4096)
	n, err := unix.Listxattr(name, buffer)
	testkit.Must(t, err)
	for key := range strings.FieldsFuncSeq(string(buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Getxattr(name, key, buffer)
		testkit.Must(t, err)
		m.Attributes[key] = string(buffer[:n])
	}
	return m
}
