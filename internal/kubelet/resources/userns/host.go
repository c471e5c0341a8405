package userns

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"os/user"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// owner is the user whose subordinate IDs are allocated to pods, if it exists, as in the upstream
// kubelet.
const owner = "kubelet"

// invalidID is the last 32-bit ID, which the kernel does not map.
const invalidID = math.MaxUint32

// hostRange returns the IDs that the host sets aside for pods. It uses getsubids, which supports
// every source of subordinate IDs. Without that tool or the user, pods may use all IDs but the
// first perPod.
func hostRange(ctx context.Context, perPod uint32) (criconfig.UserIDs, error) {
	if _, err := user.Lookup(owner); err != nil {
		if _, unknown := errors.AsType[user.UnknownUserError](err); unknown {
			return allBut(perPod), nil
		}
		return criconfig.UserIDs{}, err
	}

	getsubids, err := exec.LookPath("getsubids")
	if errors.Is(err, exec.ErrNotFound) {
		return allBut(perPod), nil
	}
	if err != nil {
		return criconfig.UserIDs{}, err
	}

	users, err := exec.CommandContext(ctx, getsubids, owner).Output()
	if err != nil {
		return criconfig.UserIDs{}, fmt.Errorf("get the subordinate UIDs of user %s: %w", owner, err)
	}
	groups, err := exec.CommandContext(ctx, getsubids, "-g", owner).Output()
	if err != nil {
		return criconfig.UserIDs{}, fmt.Errorf("get the subordinate GIDs of user %s: %w", owner, err)
	}
	if string(users) != string(groups) {
		return criconfig.UserIDs{}, fmt.Errorf("the subordinate users and groups of user %s differ: they must be the same in /etc/subuid and /etc/subgid", owner)
	}
	return parseSubIDs(string(users))
}

// allBut returns all IDs except the first perPod, rounded down to a multiple of perPod.
func allBut(perPod uint32) criconfig.UserIDs {
	slots := (invalidID - perPod) / perPod
	return criconfig.UserIDs{First: perPod, Count: slots * perPod}
}

// parseSubIDs parses the output of getsubids, which must be the single line "0: kubelet FIRST
// COUNT".
func parseSubIDs(text string) (criconfig.UserIDs, error) {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	if len(lines) != 1 {
		return criconfig.UserIDs{}, fmt.Errorf("user %s has %d ranges of subordinate IDs: only one is supported", owner, len(lines))
	}
	fields := strings.Fields(lines[0])
	if len(fields) != 4 || fields[1] != owner {
		return criconfig.UserIDs{}, fmt.Errorf("unexpected getsubids output %q", lines[0])
	}
	first, err := strconv.ParseUint(fields[2], 10, 32)
	if err != nil {
		return criconfig.UserIDs{}, fmt.Errorf("unexpected getsubids output %q: %w", lines[0], err)
	}
	count, err := strconv.ParseUint(fields[3], 10, 32)
	if err != nil {
		return criconfig.UserIDs{}, fmt.Errorf("unexpected getsubids output %q: %w", lines[0], err)
	}
	return criconfig.UserIDs{First: uint32(first), Count: uint32(count)}, nil
}
