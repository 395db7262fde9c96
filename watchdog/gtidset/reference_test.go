package gtidset_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// This file is the MariaDB arithmetic of release d50a8769, frozen as a reference. Do not change it.

// domainServer is one server in one replication domain of MariaDB.
type domainServer struct{ domain, server uint32 }

// mariaDBGTIDSet is a MariaDB GTID set. It maps each writer to its last sequence number, which stands for all earlier
// transactions of that writer and for none of another. A server's set is its gtid_binlog_state together with
// gtid_slave_pos, which also counts replicated transactions that it did not log.
type mariaDBGTIDSet map[domainServer]uint64

// parseGTIDs reads a complete list of domain-server-number, and keeps the largest number of each writer.
func parseGTIDs(text string) (mariaDBGTIDSet, error) {
	text = strings.Join(strings.Fields(text), "")
	list, ok := gtidset.ParseMariaDB(text)
	if !ok {
		return nil, fmt.Errorf("%q is not a gtid set", text)
	}

	set := mariaDBGTIDSet{}
	for _, gtid := range list {
		source := domainServer{gtid.Domain, gtid.ServerID}
		set[source] = max(set[source], gtid.Sequence)
	}
	return set, nil
}

func (g mariaDBGTIDSet) String() string {
	return g.text(func(a, b domainServer) int {
		return cmp.Or(cmp.Compare(a.domain, b.domain), cmp.Compare(a.server, b.server))
	})
}

// state is the reference for Set.BinlogState.
func (g mariaDBGTIDSet) state() string {
	return g.text(func(a, b domainServer) int {
		return cmp.Or(cmp.Compare(a.domain, b.domain), cmp.Compare(g[a], g[b]), cmp.Compare(a.server, b.server))
	})
}

func (g mariaDBGTIDSet) text(order func(a, b domainServer) int) string {
	parts := make([]string, 0, len(g))
	for _, w := range slices.SortedFunc(maps.Keys(g), order) {
		parts = append(parts, fmt.Sprintf("%d-%d-%d", w.domain, w.server, g[w]))
	}
	return strings.Join(parts, ",")
}

// position is the reference for Set.Position.
func (g mariaDBGTIDSet) position() mariaDBGTIDSet {
	out := mariaDBGTIDSet{}
	last := map[uint32]domainServer{}
	for w, n := range g {
		at, ok := last[w.domain]
		if !ok || n > g[at] || n == g[at] && w.server > at.server {
			last[w.domain] = w
		}
	}
	for _, w := range last {
		out[w] = g[w]
	}
	return out
}

// until is the reference for Set.LastInDomain.
func (g mariaDBGTIDSet) until(domain uint32) (n uint64, known bool) {
	for w, m := range g {
		if w.domain == domain {
			n, known = max(n, m), true
		}
	}
	return n, known
}

// minus is the reference for Set.Subtract.
func (g mariaDBGTIDSet) minus(other mariaDBGTIDSet) mariaDBGTIDSet {
	out := mariaDBGTIDSet{}
	for w, n := range g {
		if have, ok := other[w]; !ok || n > have {
			out[w] = n
		}
	}
	return out
}

func (g mariaDBGTIDSet) plus(other mariaDBGTIDSet) mariaDBGTIDSet {
	out := mariaDBGTIDSet{}
	maps.Copy(out, g)
	for w, n := range other {
		out[w] = max(out[w], n)
	}
	return out
}

// beyond is the reference for the first step of Set.Errant, which tolerates history from before the primary's clone.
func (g mariaDBGTIDSet) beyond(id uint32, known, replicated mariaDBGTIDSet) mariaDBGTIDSet {
	out := g.minus(known)
	maps.DeleteFunc(out, func(w domainServer, n uint64) bool {
		_, writes := known[w]
		until, has := replicated.until(w.domain)
		return !writes && w.server != id && has && n <= until
	})
	return out
}

// untidied is the reference for the second step of Set.Errant, which tolerates domains that the primary has deleted.
func (g mariaDBGTIDSet) untidied(id, primary uint32, known mariaDBGTIDSet) mariaDBGTIDSet {
	if primary == 0 || primary == id || len(known) == 0 {
		return g
	}
	out := maps.Clone(g)
	for w := range g {
		_, there := known.until(w.domain)
		switch {
		case w.server != primary:
		case there:
			return g
		default:
			delete(out, w)
		}
	}
	return out
}

// past is the reference for Set.AtClonePosition.
func (g mariaDBGTIDSet) past(history mariaDBGTIDSet) mariaDBGTIDSet {
	out := maps.Clone(g)
	for w, n := range history {
		until, has := g.until(w.domain)
		if _, named := g[w]; !named && has && n <= until {
			out[w] = n
		}
	}
	return out
}

// gone is the reference for Set.Lost.
func (g mariaDBGTIDSet) gone(now mariaDBGTIDSet) mariaDBGTIDSet {
	lost := g.minus(now)
	maps.DeleteFunc(lost, func(w domainServer, _ uint64) bool {
		_, there := now.until(w.domain)
		return !there && len(now) > 0
	})
	return lost
}
