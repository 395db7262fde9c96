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

// DisableSemiSyncReplica turns rpl_semi_sync_replica_enabled off, which takes effect when the I/O thread next connects.
// It uses a separate connection pool: while the disk is full, probes of MariaDB hang and occupy all the usual sessions.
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

// DisconnectReplica disconnects the replica at a host:port address from this source, by killing its dump thread.
// MariaDB does not show which server a dump thread serves, so all dump threads for that host are killed. Any other
// replica on the host reconnects at once.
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

// hostAliases returns the names under which the process list may show the host of a host:port address: the host itself,
// and the IP addresses that it resolves to. Brackets around an IPv6 address are removed, as in the process list.
func hostAliases(ctx context.Context, address string) []string {
	host := strings.Trim(address[:max(0, strings.LastIndex(address, ":"))], "[]")
	if host == "" {
		return nil
	}

	resolved, _ := net.DefaultResolver.LookupHost(ctx, host)
	return append(resolved, host)
}
