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

// mariaDBGTIDSet is a MariaDB GTID set: of each writer all transactions up to a
// sequence number. Written out it is one domain-server-number for each writer,
// by domain and server. The server itself has no such text: the set of a
// server is its gtid_binlog_state, which knows each writer, together with
// gtid_slave_pos, which also counts what came by replication without being
// logged here.
//
// A number stands for all before it of the same writer, and for nothing of
// another: numbers are unique within a domain only while a single server writes
// there, which is what is to be found out.
type mariaDBGTIDSet map[domainServer]uint64

// parseGTIDs reads a list of domain-server-number; of one writer the largest
// number counts. Anything else than a whole list is refused.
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

// state is the set as gtid_binlog_state wants it: the last of a domain is the
// one that the next transaction is numbered after.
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

// position is the last transaction of each domain, as a replica starts from it.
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

// until is the largest number of a domain.
func (g mariaDBGTIDSet) until(domain uint32) (n uint64, known bool) {
	for w, m := range g {
		if w.domain == domain {
			n, known = max(n, m), true
		}
	}
	return n, known
}

// minus is what of g is not in other. A writer of which only a part is missing
// is there with its last number.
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

// beyond is what of g, held by the server with that id, is errant against a
// primary that has known, and that has replicated up to a position itself.
//
// Of a writer that the primary knows, whatever has a larger number. One that
// it does not know may have written before the copy that the primary was once
// made from, which told it no more than a position; so what is not after the
// last transaction that the primary got by replication is taken for older
// history. Not so the server's own transactions: it is its own that a stray
// write leaves, and a primary that does not know them proves nothing. A domain
// that the primary never replicated is errant in any case.
func (g mariaDBGTIDSet) beyond(id uint32, known, replicated mariaDBGTIDSet) mariaDBGTIDSet {
	out := g.minus(known)
	maps.DeleteFunc(out, func(w domainServer, n uint64) bool {
		_, writes := known[w]
		until, has := replicated.until(w.domain)
		return !writes && w.server != id && has && n <= until
	})
	return out
}

// untidied is what of g, errant by the rule above, the primary did not tidy away
// itself: it forgets a whole domain with FLUSH BINARY LOGS DELETE_DOMAIN_ID, and
// its replicas do not. That is told by the writer, which is the primary: what
// this server wrote there, or a former primary, stays errant. So does all of it
// while the primary lacks anything else of its own: then it lost its last
// moments. An id of 0 is a primary that is not known.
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

// past is what history has up to a position: of writers that the position
// does not name, all that is not after it in its domain.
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

// gone is what a server with the set now has lost of g.
func (g mariaDBGTIDSet) gone(now mariaDBGTIDSet) mariaDBGTIDSet {
	lost := g.minus(now)
	maps.DeleteFunc(lost, func(w domainServer, _ uint64) bool {
		_, there := now.until(w.domain)
		return !there && len(now) > 0
	})
	return lost
}
