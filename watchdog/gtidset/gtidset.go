// Package gtidset owns the syntax and the arithmetic of GTID sets, for both engines:
//
//	MySQL    uuid:1-5:9:tag:1-2,uuid:7    intervals per server, optionally per tag
//	MariaDB  0-1-100,1-2-7                domain-server_id-sequence, the last of each source
//
// [Parse] returns a [Set], whose operations need no server and cannot fail. The empty text is the empty
// set, so a caller must not pass it for a set that is unknown, such as that of an unreachable server.
// This package imports nothing from this module.
package gtidset

import (
	"fmt"
	"iter"
	"regexp"
	"strconv"
	"strings"
)

// Source is the part of a GTID before its number: uuid or uuid:tag on MySQL, and domain-server_id on
// MariaDB.
type Source string

// UUID returns the server_uuid from the "uuid" or "uuid:tag" part of a MySQL GTID.
func (s Source) UUID() string {
	uuid, _, _ := strings.Cut(string(s), ":")
	return uuid
}

// Domain returns the replication domain from the "domain-server_id" part of a MariaDB GTID.
func (s Source) Domain() string {
	domain, _, _ := strings.Cut(string(s), "-")
	return domain
}

// ServerID returns the server_id from the "domain-server_id" part of a MariaDB GTID.
func (s Source) ServerID() string {
	_, id, _ := strings.Cut(string(s), "-")
	return id
}

// Equal reports whether two GTID sources (the part of a GTID before its number) are the same. Like the server, it
// ignores case.
func (s Source) Equal(other Source) bool {
	return strings.EqualFold(string(s), string(other))
}

// Interval is a range of transactions from one source. In a MariaDB set, a GTID stands for all earlier
// ones of its source, so First is 0.
type Interval struct {
	Source  Source
	First   uint64
	Last    uint64 // inclusive
	MariaDB bool
}

// Contains reports whether the interval includes the GTID that consists of this source, such as a server_uuid, and this
// number.
func (i Interval) Contains(source Source, number uint64) bool {
	return i.First <= number && number <= i.Last && i.Source.Equal(source)
}

// GTID returns the GTID with the interval's "uuid" or "domain-server_id" part and the given transaction number.
func (i Interval) GTID(number uint64) string {
	separator := ":"
	if i.MariaDB {
		separator = "-"
	}
	return string(i.Source) + separator + strconv.FormatUint(number, 10)
}

// IsMySQL reports whether a GTID or a non-empty set has MySQL's syntax.
func IsMySQL(text string) bool {
	return strings.Contains(text, ":")
}

// Cut splits a single MySQL or MariaDB GTID into its transaction number and the part before it, such as "uuid" or
// "domain-server_id".
func Cut(gtid string) (Source, uint64, error) {
	separator := "-"
	if IsMySQL(gtid) {
		separator = ":"
	}

	source, digits, _ := strings.CutLast(gtid, separator)
	number, err := strconv.ParseUint(digits, 10, 64)
	if source == "" || err != nil {
		return "", 0, fmt.Errorf("%q is not a GTID", gtid)
	}
	return Source(source), number, nil
}

// Elements returns the non-empty comma-separated parts of a set, without surrounding whitespace.
func Elements(set string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for element := range strings.SplitSeq(set, ",") {
			element = strings.TrimSpace(element)
			if element != "" && !yield(element) {
				return
			}
		}
	}
}

// ParseIntervals returns the intervals of a MySQL or MariaDB GTID set, in the order of the text. It does not check the
// form of UUIDs, domains or server IDs; ValidMySQL and ParseMariaDB do.
func ParseIntervals(set string) ([]Interval, error) {
	var all []Interval
	for element := range Elements(set) {
		intervals, ok := parseElement(element)
		if !ok {
			return nil, fmt.Errorf("%q is not a GTID set", set)
		}
		all = append(all, intervals...)
	}
	return all, nil
}

// Intervals yields the intervals of a GTID set of either engine, in the order of the text. Unlike [ParseIntervals], it
// tolerates bad input. It skips unreadable elements, and treats an unreadable MySQL field as a GTID tag. An interval
// with an unreadable end has Last 0, which no MySQL set contains.
func Intervals(set string) iter.Seq[Interval] {
	return func(yield func(Interval) bool) {
		for element := range Elements(set) {
			intervals, _ := parseElement(element)
			for _, interval := range intervals {
				if !yield(interval) {
					return
				}
			}
		}
	}
}

// parseElement parses one comma-separated part of a GTID set, such as "uuid:1-5:9" or "0-1-100". It returns the
// intervals that it could read, and whether the whole part was readable.
func parseElement(element string) (intervals []Interval, ok bool) {
	if !IsMySQL(element) {
		source, number, err := Cut(element)
		if err != nil {
			return nil, false
		}
		return []Interval{{Source: source, Last: number, MariaDB: true}}, true
	}

	uuid, fields, _ := strings.Cut(element, ":")
	source := Source(uuid)
	afterTag := false
	ok = true

	for field := range strings.SplitSeq(fields, ":") {
		firstText, lastText, isRange := strings.Cut(field, "-")
		first, err := parseMySQLNumber(firstText)
		if err != nil {
			// A tag applies to the intervals after it, and needs at least one.
			ok = ok && !afterTag && tagPattern.MatchString(field)
			source = Source(uuid + ":" + field)
			afterTag = true
			continue
		}

		last := first
		if isRange {
			last, err = parseMySQLNumber(lastText)
			ok = ok && err == nil
		}
		intervals = append(intervals, Interval{Source: source, First: first, Last: last})
		afterTag = false
	}
	return intervals, ok && !afterTag
}

// parseMySQLNumber parses a transaction number, which MySQL stores as a signed 64-bit integer.
func parseMySQLNumber(text string) (uint64, error) {
	number, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return 0, err
	}
	return number, nil
}

var (
	uuidPattern = regexp.MustCompile(`^([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-fA-F]{32})$`)
	tagPattern  = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,31}$`)
)

// ValidMySQL reports whether text is a complete, non-empty MySQL set without whitespace. Such a text is
// safe inside an SQL string.
func ValidMySQL(text string) bool {
	for element := range strings.SplitSeq(text, ",") {
		if _, ok := parseMySQLElement(element); !ok {
			return false
		}
	}
	return true
}

// parseMySQLElement parses one comma-separated part of a MySQL GTID set, and reports whether all of it is readable and
// it begins with a valid UUID.
func parseMySQLElement(element string) ([]Interval, bool) {
	intervals, ok := parseElement(element)
	return intervals, ok && !intervals[0].MariaDB && uuidPattern.MatchString(intervals[0].Source.UUID())
}

// IsSingleMySQL reports whether text is exactly one MySQL GTID.
func IsSingleMySQL(text string) bool {
	if !ValidMySQL(text) {
		return false
	}
	intervals, _ := ParseIntervals(text)
	return intervals[0].GTID(intervals[0].First) == text
}

// MariaDBGTID is one transaction of MariaDB.
type MariaDBGTID struct {
	Domain   uint32
	ServerID uint32
	Sequence uint64
}

// ParseMariaDB parses a comma-separated list of MariaDB GTIDs without whitespace. The empty text is the empty list. A
// text that it accepts is safe inside an SQL string.
func ParseMariaDB(text string) (list []MariaDBGTID, ok bool) {
	if text == "" {
		return nil, true
	}

	for element := range strings.SplitSeq(text, ",") {
		source, sequence, err := Cut(element)
		domain, domainErr := strconv.ParseUint(source.Domain(), 10, 32)
		serverID, serverErr := strconv.ParseUint(source.ServerID(), 10, 32)
		if IsMySQL(element) || err != nil || domainErr != nil || serverErr != nil {
			return nil, false
		}
		list = append(list, MariaDBGTID{Domain: uint32(domain), ServerID: uint32(serverID), Sequence: sequence})
	}
	return list, true
}
