package gtidset

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Set is an immutable GTID set of either engine. The zero value is the empty set.
//
// Sets of different engines have no transaction in common, so neither ever contains the other. Their
// union prints as a text that [Parse] refuses.
type Set struct {
	mysql   map[Source][]span // never an empty list; see merge
	mariadb map[writer]uint64 // the last sequence number, which stands for the writer's earlier ones too
}

// maxMySQLNumber is the largest transaction number that MySQL accepts.
const maxMySQLNumber = math.MaxInt64 - 1

// Parse reads a MySQL or MariaDB GTID set. Its elements may repeat, overlap and come in any order.
//
// Parse is stricter than MySQL, which reads the truncated texts "uuid" and "uuid:100-2" as empty, and so as part of
// every set. A truncated text that is still a valid set cannot be detected.
func Parse(text string) (Set, error) {
	if strings.TrimSpace(text) == "" {
		return Set{}, nil
	}

	parse := parseMariaDBSet
	if IsMySQL(text) {
		parse = parseMySQLSet
	}

	set, ok := parse(text)
	if !ok {
		return Set{}, fmt.Errorf("%q is not a GTID set", text)
	}
	return set, nil
}

// Texts maps variables to the texts that [ParseAll] reads into them.
type Texts map[*Set]string

// ParseAll reads sets that will be compared with each other, and refuses a mix of engines.
func ParseAll(texts Texts) error {
	// A fixed order keeps the error the same from one call to the next.
	byText := func(a, b *Set) int { return cmp.Compare(texts[a], texts[b]) }

	previous := ""
	for _, target := range slices.SortedFunc(maps.Keys(texts), byText) {
		text := texts[target]
		set, err := Parse(text)
		if err != nil {
			return err
		}

		*target = set
		if set.IsEmpty() {
			continue
		}
		if previous != "" && IsMySQL(previous) != IsMySQL(text) {
			return fmt.Errorf("cannot compare the GTID sets of different engines: %q and %q", previous, text)
		}
		previous = text
	}
	return nil
}

// parseMySQLSet parses a non-empty MySQL GTID set, and reports whether the text is valid.
func parseMySQLSet(text string) (Set, bool) {
	sources := map[Source][]span{}
	for element := range strings.SplitSeq(text, ",") {
		intervals, ok := parseMySQLElement(strings.TrimSpace(element))
		if !ok {
			return Set{}, false
		}

		for _, interval := range intervals {
			if interval.First == 0 || interval.Last < interval.First || interval.Last > maxMySQLNumber {
				return Set{}, false
			}
			source := canonical(interval.Source)
			sources[source] = append(sources[source], span{interval.First, interval.Last})
		}
	}

	for source, spans := range sources {
		sources[source] = merge(spans)
	}
	return Set{mysql: sources}, true
}

// canonical returns the "uuid" or "uuid:tag" part of a MySQL GTID as the server spells it: in lower case, and with
// hyphens. The argument must be valid.
func canonical(source Source) Source {
	text := strings.ToLower(string(source))
	if !strings.Contains(text, "-") {
		text = strings.Join([]string{text[:8], text[8:12], text[12:16], text[16:20], text[20:]}, "-")
	}
	return Source(text)
}

// String formats a MySQL set as the server does, without the line breaks. A MariaDB set is sorted by
// domain and server_id.
func (s Set) String() string {
	var text []byte
	previousUUID := ""

	for _, source := range slices.Sorted(maps.Keys(s.mysql)) {
		uuid, tag, tagged := strings.Cut(string(source), ":")
		if uuid != previousUUID {
			text = append(text, ","+uuid...)
			previousUUID = uuid
		}
		if tagged {
			text = append(text, ":"+tag...)
		}

		for _, numbers := range s.mysql[source] {
			text = strconv.AppendUint(append(text, ':'), numbers.first, 10)
			if numbers.last > numbers.first {
				text = strconv.AppendUint(append(text, '-'), numbers.last, 10)
			}
		}
	}

	return strings.Trim(string(text)+","+formatMariaDB(s.MariaDB()), ",")
}

// IsEmpty reports whether the set has no transactions.
func (s Set) IsEmpty() bool {
	return len(s.mysql) == 0 && len(s.mariadb) == 0
}

// Equal reports whether both sets have the same transactions.
func (s Set) Equal(other Set) bool {
	return maps.EqualFunc(s.mysql, other.mysql, slices.Equal) && maps.Equal(s.mariadb, other.mariadb)
}

// Subset reports whether all of s is in other.
func (s Set) Subset(other Set) bool {
	return s.Subtract(other).IsEmpty()
}

// Union returns the transactions that are in either set.
func (s Set) Union(other Set) Set {
	union := s.clone()
	for source, spans := range other.mysql {
		union.mysql[source] = merge(slices.Concat(s.mysql[source], spans))
	}
	for w, last := range other.mariadb {
		union.mariadb[w] = max(s.mariadb[w], last)
	}
	return union
}

// Subtract returns the transactions of s that are not in the other set. A MariaDB GTID stands for all transactions of
// its server and domain up to that number, so it cannot be subtracted in part. It is removed if the other set has the
// same number or a higher one, and otherwise stays unchanged.
func (s Set) Subtract(other Set) Set {
	rest := s.clone()
	for source, spans := range other.mysql {
		rest.mysql[source] = subtractSpans(s.mysql[source], spans)
		if len(rest.mysql[source]) == 0 {
			delete(rest.mysql, source)
		}
	}

	for w, last := range other.mariadb {
		if s.mariadb[w] <= last {
			delete(rest.mariadb, w)
		}
	}
	return rest
}

// Intersect returns the transactions of s that are also in other. A MariaDB GTID of s is kept only if other has that
// GTID or a later one from the same server and domain.
func (s Set) Intersect(other Set) Set {
	return s.Subtract(s.Subtract(other))
}

// Gaps returns the transactions that a MySQL set lacks between two that it has from the same source.
func (s Set) Gaps() Set {
	gaps := Set{mysql: map[Source][]span{}}
	for source, spans := range s.mysql {
		for i := 1; i < len(spans); i++ {
			gaps.mysql[source] = append(gaps.mysql[source], span{spans[i-1].last + 1, spans[i].first - 1})
		}
	}
	return gaps
}

// Skipped returns the transactions that a MySQL set lacks before the last one that it has from the same source.
func (s Set) Skipped() Set {
	upToLast := Set{mysql: map[Source][]span{}}
	for source, spans := range s.mysql {
		if len(spans) > 0 {
			upToLast.mysql[source] = []span{{1, spans[len(spans)-1].last}}
		}
	}
	return upToLast.Subtract(s)
}

// Without returns the set without the transactions of the matching sources.
func (s Set) Without(matches func(Source) bool) Set {
	rest := s.clone()
	maps.DeleteFunc(rest.mysql, func(source Source, _ []span) bool { return matches(source) })
	maps.DeleteFunc(rest.mariadb, func(w writer, _ uint64) bool { return matches(w.source()) })
	return rest
}

// clone returns a copy whose maps may be changed. The lists of spans stay shared.
func (s Set) clone() Set {
	clone := Set{mysql: map[Source][]span{}, mariadb: map[writer]uint64{}}
	maps.Copy(clone.mysql, s.mysql)
	maps.Copy(clone.mariadb, s.mariadb)
	return clone
}

// span is an inclusive range of MySQL transaction numbers.
type span struct{ first, last uint64 }

// merge sorts a non-empty list in place, and joins the spans that overlap or touch.
func merge(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.first, b.first) })

	merged := spans[:1]
	for _, next := range spans[1:] {
		current := &merged[len(merged)-1]
		if next.first <= current.last+1 {
			current.last = max(current.last, next.last)
		} else {
			merged = append(merged, next)
		}
	}
	return merged
}

// subtractSpans returns the ranges of transaction numbers that remain when the second list of ranges is removed from
// the first. Both lists must be sorted and free of overlaps. It takes a single pass, because a set can have many
// thousands of gaps.
func subtractSpans(spans, removed []span) (rest []span) {
	for _, current := range spans {
		for len(removed) > 0 && removed[0].first <= current.last {
			gap := removed[0]
			if gap.first > current.first {
				rest = append(rest, span{current.first, gap.first - 1})
			}

			current.first = max(current.first, gap.last+1)
			if gap.last > current.last {
				break // it may cover the next span too
			}
			removed = removed[1:]
		}

		if current.first <= current.last {
			rest = append(rest, current)
		}
	}
	return rest
}
