package admin

import (
	"context"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"resilver/watchdog/sys/unixhttp"
)

// caller is the process at the other end of a connection.
type caller struct {
	uid, gid   uint32
	identified bool // the kernel vouched for it
}

func callerOf(ctx context.Context) caller {
	peer, known := unixhttp.PeerOf(ctx)
	return caller{uid: peer.Uid, gid: peer.Gid, identified: known}
}

// name is how the caller is written down.
func (c caller) name() string {
	if !c.identified {
		return "unknown"
	}
	id := strconv.FormatUint(uint64(c.uid), 10)
	if u, err := user.LookupId(id); err == nil {
		return u.Username
	}
	return "uid " + id
}

// access says who may read and who may write.
type access struct {
	ownUID           uint32 // the sidecar's own uid
	readers, writers []string
}

func (a access) mayWrite(c caller) bool {
	return c.identified && (c.uid == 0 || c.uid == a.ownUID || isListed(c, a.writers))
}

func (a access) mayRead(c caller) bool {
	return c.identified && (a.mayWrite(c) || isListed(c, a.readers))
}

// isListed says whether the list names the caller or one of its groups, by name
// or number. What cannot be looked up matches nothing.
func isListed(c caller, list []string) bool {
	if len(list) == 0 {
		return false
	}
	uid, gid := strconv.FormatUint(uint64(c.uid), 10), strconv.FormatUint(uint64(c.gid), 10)
	users, gids := []string{uid}, []string{gid}
	if u, err := user.LookupId(uid); err == nil {
		users = append(users, u.Username)
		if more, err := u.GroupIds(); err == nil {
			gids = append(gids, more...)
		}
	}
	return slices.ContainsFunc(list, func(entry string) bool {
		group, isGroup := strings.CutPrefix(entry, "%")
		if !isGroup {
			return slices.Contains(users, entry)
		}
		if g, err := user.LookupGroup(group); err == nil {
			group = g.Gid
		}
		return slices.Contains(gids, group)
	})
}
