package gtidset

import (
	"fmt"
	"slices"
	"strconv"
)

// GTID identifies one transaction of either engine.
type GTID struct {
	source Source // empty on MariaDB
	writer writer
	number uint64
}

// ParseGTID reads a single GTID: uuid:7, uuid:tag:7 or domain-server_id-7.
func ParseGTID(text string) (GTID, error) {
	if list, ok := ParseMariaDB(text); ok && len(list) == 1 {
		return GTID{writer: writer{list[0].Domain, list[0].ServerID}, number: list[0].Sequence}, nil
	}
	if intervals, ok := parseMySQLElement(text); ok && len(intervals) == 1 && intervals[0].First == intervals[0].Last && intervals[0].First > 0 {
		return GTID{source: canonical(intervals[0].Source), number: intervals[0].First}, nil
	}
	return GTID{}, fmt.Errorf("%q is not a single GTID", text)
}

// IsZero reports whether g is the zero value, which names no transaction.
func (g GTID) IsZero() bool { return g == GTID{} }

// IsMariaDB reports whether g has MariaDB's form.
func (g GTID) IsMariaDB() bool { return g.source == "" }

// MariaDB returns the parts of a MariaDB GTID.
func (g GTID) MariaDB() MariaDBGTID {
	return MariaDBGTID{Domain: g.writer.domain, ServerID: g.writer.serverID, Sequence: g.number}
}

// String formats the GTID as the server does.
func (g GTID) String() string {
	if g.IsMariaDB() {
		return g.MariaDB().String()
	}
	return string(g.source) + ":" + strconv.FormatUint(g.number, 10)
}

// Contains reports whether the transaction is in the set.
func (s Set) Contains(g GTID) bool {
	if g.IsMariaDB() {
		last, found := s.mariadb[g.writer]
		return found && g.number <= last
	}
	return slices.ContainsFunc(s.mysql[g.source], func(numbers span) bool { return numbers.first <= g.number && g.number <= numbers.last })
}

// HasReached reports whether a server with the set s is past the transaction, given that both belong to one history. On
// MySQL that is [Set.Contains]. On MariaDB only the domain's sequence number counts, because a server may not list the
// servers that wrote before it was cloned.
func (s Set) HasReached(g GTID) bool {
	if !g.IsMariaDB() {
		return s.Contains(g)
	}
	last, found := s.LastInDomain(g.writer.domain)
	return found && g.number <= last
}

// Reaches reports whether [Set.HasReached] holds for every transaction of other.
func (s Set) Reaches(other Set) bool {
	for w, last := range other.mariadb {
		if !s.HasReached(GTID{writer: w, number: last}) {
			return false
		}
	}
	return Set{mysql: other.mysql}.Subset(s)
}

// Builder collects GTIDs into a set. Consecutive ones take no further memory. The zero value is ready for use.
type Builder struct {
	mysql   map[Source][]span // not merged
	mariadb map[writer]uint64
}

// Add adds one transaction.
func (b *Builder) Add(g GTID) {
	if b.mysql == nil {
		b.mysql, b.mariadb = map[Source][]span{}, map[writer]uint64{}
	}

	spans := b.mysql[g.source]
	switch last := len(spans) - 1; {
	case g.IsMariaDB():
		b.mariadb[g.writer] = max(b.mariadb[g.writer], g.number)
	case last >= 0 && spans[last].last+1 == g.number:
		spans[last].last = g.number
	default:
		b.mysql[g.source] = append(spans, span{g.number, g.number})
	}
}

// Set returns the transactions that have been added so far.
func (b *Builder) Set() Set {
	set := Set{mysql: b.mysql, mariadb: b.mariadb}.clone()
	for source, spans := range set.mysql {
		set.mysql[source] = merge(slices.Clone(spans))
	}
	return set
}

// MarshalText writes the set as [Set.String] does.
func (s Set) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads the set as [Parse] does.
func (s *Set) UnmarshalText(text []byte) (err error) {
	*s, err = Parse(string(text))
	return err
}
