package gtidset

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// writer is one server in one replication domain of MariaDB.
//
// A sequence number stands for the earlier ones of the same writer, and for none of another. Numbers are
// unique within a domain only while a single server writes there, which a comparison cannot assume.
type writer struct{ domain, serverID uint32 }

// source returns the "domain-server_id" part of this writer's MariaDB GTIDs.
func (w writer) source() Source {
	return Source(fmt.Sprintf("%d-%d", w.domain, w.serverID))
}

// String formats the GTID as domain-server_id-sequence.
func (g MariaDBGTID) String() string {
	return fmt.Sprintf("%d-%d-%d", g.Domain, g.ServerID, g.Sequence)
}

func formatMariaDB(list []MariaDBGTID) string {
	texts := make([]string, len(list))
	for i, gtid := range list {
		texts[i] = gtid.String()
	}
	return strings.Join(texts, ",")
}

// parseMariaDBSet parses a non-empty, comma-separated list of MariaDB GTIDs as a set, and reports whether the text is
// valid.
func parseMariaDBSet(text string) (Set, bool) {
	var all []MariaDBGTID
	for element := range strings.SplitSeq(text, ",") {
		list, _ := ParseMariaDB(strings.TrimSpace(element))
		if len(list) != 1 {
			return Set{}, false
		}
		all = append(all, list[0])
	}
	return FromMariaDB(all), true
}

// FromMariaDB returns the set of all transactions up to these GTIDs.
func FromMariaDB(list []MariaDBGTID) Set {
	last := map[writer]uint64{}
	for _, gtid := range list {
		w := writer{gtid.Domain, gtid.ServerID}
		last[w] = max(last[w], gtid.Sequence)
	}
	return Set{mariadb: last}
}

// MariaDB lists the GTIDs of a MariaDB set, sorted by domain and server_id.
func (s Set) MariaDB() []MariaDBGTID {
	list := make([]MariaDBGTID, 0, len(s.mariadb))
	for w, last := range s.mariadb {
		list = append(list, MariaDBGTID{Domain: w.domain, ServerID: w.serverID, Sequence: last})
	}

	slices.SortFunc(list, func(a, b MariaDBGTID) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.ServerID, b.ServerID))
	})
	return list
}

// LastOf returns the largest sequence number that one server wrote in a MariaDB domain.
func (s Set) LastOf(domain, serverID uint32) (last uint64, found bool) {
	last, found = s.mariadb[writer{domain, serverID}]
	return last, found
}

// LastInDomain returns the largest sequence number of a MariaDB domain.
func (s Set) LastInDomain(domain uint32) (last uint64, found bool) {
	for w, sequence := range s.mariadb {
		if w.domain == domain {
			last = max(last, sequence)
			found = true
		}
	}
	return last, found
}

// InDomainsOf returns s with only those MariaDB domains that also occur in the other set. MySQL GTIDs are all kept.
func (s Set) InDomainsOf(other Set) Set {
	rest := s.clone()
	maps.DeleteFunc(rest.mariadb, func(w writer, _ uint64) bool {
		_, found := other.LastInDomain(w.domain)
		return !found
	})
	return rest
}

// Position returns the point from which a replica with this set continues. On MariaDB that is the last
// GTID of each domain, and on MySQL the whole set.
func (s Set) Position() Set {
	last := map[uint32]MariaDBGTID{}
	for _, gtid := range s.bySequence() {
		last[gtid.Domain] = gtid
	}

	position := FromMariaDB(slices.Collect(maps.Values(last)))
	position.mysql = s.mysql
	return position
}

// BinlogState formats a MariaDB set for gtid_binlog_state. The order matters there: the server continues
// numbering after the GTID that is listed last in each domain.
func (s Set) BinlogState() string {
	return formatMariaDB(s.bySequence())
}

// bySequence lists the GTIDs of a MariaDB set, sorted by domain and then by sequence number.
func (s Set) bySequence() []MariaDBGTID {
	list := s.MariaDB()
	slices.SortStableFunc(list, func(a, b MariaDBGTID) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.Sequence, b.Sequence))
	})
	return list
}
