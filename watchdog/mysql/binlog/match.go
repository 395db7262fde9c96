package binlog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// SetOf returns the GTID set of transactions, in the flavor's format.
func SetOf(flavor string, list []Transaction) (string, error) {
	s := &gtidSetBuilder{mariadb: flavor == "mariadb"}
	for _, t := range list {
		if err := s.add(t.GTID); err != nil {
			return "", err
		}
	}
	return s.String(), nil
}

// SetMatcher returns a function that reports whether a GTID is in set. except is used only for MariaDB, where a GTID in
// a set stands for all earlier ones of the same domain and server. There the function matches only the GTIDs that come
// after the one with the same domain and server in except.
func SetMatcher(flavor, set, except string) (func(gtid string) bool, error) {
	if flavor == "mariadb" {
		return mariaDBMatcher(set, except)
	}

	intervals, err := gtidset.ParseIntervals(strings.ToLower(set))
	if err != nil {
		return nil, err
	}
	return func(gtid string) bool {
		source, n, err := gtidset.Cut(gtid)
		return err == nil && slices.ContainsFunc(intervals, func(i gtidset.Interval) bool { return i.Contains(source, n) })
	}, nil
}

// mariaDBMatcher returns a function that matches a MariaDB GTID if its sequence number is higher than the one in
// except, and at most the one in set, for the same domain and server.
func mariaDBMatcher(set, except string) (func(gtid string) bool, error) {
	upTo, err := lastSequenceNumbers(set)
	if err != nil {
		return nil, err
	}
	after, err := lastSequenceNumbers(except)
	if err != nil {
		return nil, err
	}

	return func(gtid string) bool {
		source, n, err := gtidset.Cut(gtid)
		return err == nil && n > after[source] && n <= upTo[source]
	}, nil
}

// CheckContiguous returns an error unless found has a transaction for every sequence number that leads up to each GTID
// in the MariaDB set. For each domain and server, the required numbers start after that pair's GTID in known. If known
// has none, they start after the domain's GTID in the position applied.
//
// Another server may have written the numbers in a gap, so an error means only that completeness cannot be shown.
func CheckContiguous(set, known, applied string, found []Transaction) error {
	want, err := lastSequenceNumbers(set)
	if err != nil {
		return err
	}
	lastKnown, err := lastSequenceNumbers(known)
	if err != nil {
		return err
	}

	appliedByDomain := map[string]uint64{}
	for gtid := range gtidset.Elements(applied) {
		source, n, err := gtidset.Cut(gtid)
		if err != nil {
			return err
		}
		appliedByDomain[source.Domain()] = n
	}

	present := map[string]bool{}
	for _, t := range found {
		present[t.GTID] = true
	}

	for source, last := range want {
		after := cmp.Or(lastKnown[source], appliedByDomain[source.Domain()])
		for n := after + 1; n <= last; n++ {
			if gtid := fmt.Sprintf("%s-%d", source, n); !present[gtid] {
				return fmt.Errorf("%s is not in the logs", gtid)
			}
		}
	}
	return nil
}

// lastSequenceNumbers returns the highest sequence number of each domain and server in a MariaDB GTID set.
func lastSequenceNumbers(set string) (map[gtidset.Source]uint64, error) {
	last := map[gtidset.Source]uint64{}
	for gtid := range gtidset.Elements(set) {
		source, n, err := gtidset.Cut(gtid)
		if err != nil {
			return nil, err
		}
		last[source] = max(last[source], n)
	}
	return last, nil
}
