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
	identified bool // the kernel has reported its credentials
}

// callerOf returns the peer credentials of the connection that a request came from.
func callerOf(ctx context.Context) caller {
	peer, identified := unixhttp.PeerOf(ctx)
	return caller{uid: peer.Uid, gid: peer.Gid, identified: identified}
}

// name returns the caller's user name for logs and records, or its uid if it has none.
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

// access decides which callers may read and which may make changes.
type access struct {
	ownUID           uint32 // of the sidecar
	readers, writers []string
}

// mayWrite reports whether the caller may make changes. Root and the sidecar's own user may, and so may anyone listed
// in the configuration key admin.writers.
func (a access) mayWrite(c caller) bool {
	return c.identified && (c.uid == 0 || c.uid == a.ownUID || isListed(c, a.writers))
}

// mayRead reports whether the caller may use the read-only routes. That is so if the caller may make changes, or is
// listed in the configuration key admin.readers.
func (a access) mayRead(c caller) bool {
	return c.identified && (a.mayWrite(c) || isListed(c, a.readers))
}

// isListed reports whether list names the caller's user or one of the caller's groups. A group is written with a
// leading %. Both may be given by name or by number. A name that cannot be looked up matches nothing.
func isListed(c caller, list []string) bool {
	if len(list) == 0 {
		return false
	}

	uid := strconv.FormatUint(uint64(c.uid), 10)
	users := []string{uid}
	gids := []string{strconv.FormatUint(uint64(c.gid), 10)}
	if u, err := user.LookupId(uid); err == nil {
		users = append(users, u.Username)
		if supplementary, err := u.GroupIds(); err == nil {
			gids = append(gids, supplementary...)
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
