package deathpoint

import "golang.org/x/sys/unix"

// oldCalls returns the legacy calls that C programs use and newer architectures lack.
func oldCalls() map[uintptr]call {
	return map[uintptr]call{
		unix.SYS_MKDIR:   {name: "mkdir"},
		unix.SYS_UNLINK:  {name: "unlink"},
		unix.SYS_RMDIR:   {name: "rmdir"},
		unix.SYS_RENAME:  {name: "rename"},
		unix.SYS_SYMLINK: {name: "symlink", path: 1},
		unix.SYS_LINK:    {name: "link"},
		unix.SYS_CHMOD:   {name: "chmod"},
		unix.SYS_CHOWN:   {name: "chown"},
		unix.SYS_LCHOWN:  {name: "lchown"},
		unix.SYS_CREAT:   {name: "creat"},
		unix.SYS_MKNOD:   {name: "mknod"},
	}
}
