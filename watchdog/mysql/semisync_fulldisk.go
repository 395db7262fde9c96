package mysql

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
)

// This file keeps a replica with a full disk from acknowledging commits. Its I/O thread cannot be stopped while it waits
// for space. So the replica only disables semi-sync for later connections, and the primary ends the current one.

// DisableSemiSyncReplica turns the replica side off for the I/O thread's next connection. It opens a session of its own,
// because MariaDB's probes hang while the disk is full, and occupy all others.
func (s *Server) DisableSemiSyncReplica(ctx context.Context) error {
	separate := newServer(s.opts, s.shared)
	err := separate.withSession(ctx, func(ss *session) error {
		variables, err := ss.readSemiSyncVariables(ctx)
		if err != nil {
			return err
		}
		return variables.setEnabled(ctx, ss, replicaSide, false)
	})
	return errors.Join(err, separate.Disconnect())
}

// DisconnectReplica kills the dump threads that serve the host of a host:port address, because MariaDB does not show
// which server a dump thread serves. Any other replica on that host reconnects at once.
func (s *Server) DisconnectReplica(ctx context.Context, address string) error {
	wanted := hostAliases(ctx, address)
	isWanted := func(alias string) bool { return slices.Contains(wanted, alias) }

	return s.withSession(ctx, func(ss *session) error {
		sessions, err := ss.processList(ctx)
		for _, p := range sessions {
			if strings.HasPrefix(p.command, "Binlog Dump") && slices.ContainsFunc(hostAliases(ctx, p.host), isWanted) {
				err = errors.Join(err, ss.exec(ctx, changeTimeout, "kill a dump thread", "KILL CONNECTION ?", p.id))
			}
		}
		return err
	})
}

// hostAliases returns the host of an address, and its IP addresses as far as they can be resolved. The process list shows
// IPv6 addresses without brackets.
func hostAliases(ctx context.Context, address string) []string {
	host := strings.Trim(address[:max(0, strings.LastIndex(address, ":"))], "[]")
	if host == "" {
		return nil
	}

	resolved, _ := net.DefaultResolver.LookupHost(ctx, host)
	return append(resolved, host)
}
