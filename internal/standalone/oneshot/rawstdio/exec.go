package rawstdio

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// Subcommand is the subcommand of the demo binary that calls Exec. Its arguments
// are the two parameters of Exec: the socket, and then args.
const Subcommand = "exec-raw"

// Exec replaces this process with a command whose output goes to the Relay at
// socket. The command line is the relay's arguments followed by args. Exec
// returns only on failure.
func Exec(socket string, args []string) error {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return err
	}
	err = receiveAndExec(conn, args)
	_, errReport := io.WriteString(conn, err.Error())
	return errors.Join(err, errReport, conn.Close())
}

func receiveAndExec(conn *net.UnixConn, args []string) error {
	fds, err := receivePipes(conn)
	if err != nil {
		return fmt.Errorf("receive the output pipes: %w", err)
	}
	text, err := io.ReadAll(conn)
	if err != nil {
		return fmt.Errorf("receive the command: %w", err)
	}
	leading := strings.Split(string(text), "\x00")
	argv := slices.Concat(leading[:len(leading)-1], args) // each argument is terminated, so the last field is empty
	if len(argv) == 0 {
		return errors.New("neither the container nor its image specifies a command")
	}
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}

	for i, fd := range fds {
		// Programs expect blocking descriptors. The originals close on exec.
		if err := syscall.SetNonblock(fd, false); err != nil {
			return fmt.Errorf("redirect the output: %w", err)
		}
		if err := syscall.Dup3(fd, syscall.Stdout+i, 0); err != nil {
			return fmt.Errorf("redirect the output: %w", err)
		}
	}
	err = syscall.Exec(path, argv, os.Environ()) // Exec returns only on failure.
	return fmt.Errorf("exec %s: %w", path, err)
}

func receivePipes(conn *net.UnixConn) ([]int, error) {
	const count, sizeofInt = 2, 4
	oob := make([]byte, syscall.CmsgSpace(count*sizeofInt))
	_, n, _, _, err := conn.ReadMsgUnix(make([]byte, 1), oob)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseSocketControlMessage(oob[:n])
	if err != nil {
		return nil, err
	}
	if len(messages) != 1 {
		return nil, fmt.Errorf("got %d control messages, want 1", len(messages))
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err == nil && len(fds) != count {
		err = fmt.Errorf("got %d descriptors, want %d", len(fds), count)
	}
	return fds, err
}
