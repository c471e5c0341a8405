// Package copycmd builds the commands with which a remedy tells the owner to copy data. With GNU's cp and tar, each
// preserves owners, modes, times, hard links, ACLs, extended attributes and holes. A copy without its ACL would give a
// file's group the access of the ACL's mask.
package copycmd

import (
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Copy has a source, and exactly one of three destinations. All paths are clean and absolute.
type Copy struct {
	// From is a directory, or with As also a file.
	From string

	// Into is an existing directory, or a symlink to one, that receives the entries of From. It may be inside From.
	Into string
	// As is the path of the copy itself. A symlink there is not followed.
	As string
	// Reader is a command that reads a tar archive of the entries of From.
	Reader shellword.Line

	// Omit has directories that are not copied if they and Into are inside From.
	Omit []string
	// Backup renames the files that a copy to As would replace.
	Backup bool
}

// Command returns the command that makes the copy.
func (c Copy) Command() shellword.Line {
	// Without --remove-destination, cp would write through a symlink that a container has left in the destination.
	cp := shellword.Command("cp")
	tar := shellword.Command("tar").Flag("--acls --xattrs")
	pack := tar.Flag("--sparse -cC", c.From)

	switch {
	case c.As != "":
		cp = cp.Flag("-aT --remove-destination")
		if c.Backup {
			cp = cp.Flag("--backup=numbered")
		}
		return cp.Arg(c.From, c.As)
	case c.Into == "":
		return pack.Arg(".").Pipe(c.Reader)
	case !strings.HasPrefix(c.Into, c.From+"/"):
		return cp.Flag("-a --remove-destination").Arg(c.From+"/.", c.Into)
	}

	// cp does not copy a directory into itself.
	pack = pack.Flag("--no-wildcards")
	for _, dir := range append([]string{c.Into}, c.Omit...) {
		pack = pack.Flag("--exclude=", "."+strings.TrimPrefix(dir, c.From))
	}
	// By default, tar extracts only the attributes of the namespace "user", and so no file capabilities.
	return pack.Arg(".").Pipe(tar.Flag("--xattrs-include=", "*").Flag("-xpC", c.Into))
}
