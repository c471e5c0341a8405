// Package copycmd builds the commands with which a remedy tells the owner to copy data. With GNU's cp and tar, each
// preserves owners, modes, times, hard links, ACLs, extended attributes and holes. A copy without its ACL would give a
// file's group the access of the ACL's mask.
package copycmd

import "github.com/holdfast-dev/holdfast/internal/lib/shellword"

// A Copy has a source, and exactly one of two destinations. All paths are clean and absolute.
type Copy struct {
	// From is a directory.
	From string

	// As is the path of the copy itself. A symlink there is not followed.
	As string
	// Reader is a command that reads a tar archive of the entries of From.
	Reader shellword.Line
}

// Command returns the command that makes the copy.
func (c Copy) Command() shellword.Line {
	if c.As != "" {
		// Without --remove-destination, cp would write through a symlink that a container has left in the destination.
		return shellword.Command("cp").Flag("-aT --remove-destination").Arg(c.From, c.As)
	}
	return shellword.Command("tar").Flag("--acls --xattrs --sparse -cC", c.From).Arg(".").Pipe(c.Reader)
}
