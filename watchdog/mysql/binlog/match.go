package binlog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// SetOf returns the GTID set of transactions.
func SetOf(list []Transaction) (string, error) {
	var set gtidset.Builder
	for _, t := range list {
		gtid, err := gtidset.ParseGTID(t.GTID)
		if err != nil {
			return "", err
		}
		set.Add(gtid)
	}
	return set.Set().String(), nil
}

// SetMatcher returns a function that reports whether a GTID is in gtidSet. afterGTIDs is used only for MariaDB, where a
// GTID in a set stands for all earlier ones of the same domain and server. A GTID then matches only if it is also later
// than the GTID of its domain and server in afterGTIDs.
func SetMatcher(flavor, gtidSet, afterGTIDs string) (func(gtid string) bool, error) {
	if flavor == "mariadb" {
		return mariaDBMatcher(gtidSet, afterGTIDs)
	}

	intervals, err := gtidset.ParseIntervals(strings.ToLower(gtidSet))
	if err != nil {
		return nil, err
	}
	return func(gtid string) bool {
		source, n, err := gtidset.Cut(gtid)
		return err == nil && slices.ContainsFunc(intervals, func(i gtidset.Interval) bool { return i.Contains(source, n) })
	}, nil
}

// mariaDBMatcher returns a function that reports whether a MariaDB GTID lies after afterGTIDs and not after lastGTIDs.
// It compares the sequence numbers of the same domain and server.
func mariaDBMatcher(lastGTIDs, afterGTIDs string) (func(gtid string) bool, error) {
	upTo, err := lastSequenceNumbers(lastGTIDs)
	if err != nil {
		return nil, err
	}
	after, err := lastSequenceNumbers(afterGTIDs)
	if err != nil {
		return nil, err
	}

	return func(gtid string) bool {
		source, n, err := gtidset.Cut(gtid)
		return err == nil && n > after[source] && n <= upTo[source]
	}, nil
}

// CheckContiguous returns an error if the given MariaDB transactions have a gap in their sequence numbers. It checks
// each pair of domain and server in wantedGTIDs separately. Every number after the pair's GTID in knownGTIDs must be
// present, up to its GTID in wantedGTIDs. If knownGTIDs lacks the pair, the check starts after the domain's GTID in
// appliedPosition.
//
// Another server may have written the numbers in a gap, so an error means only that completeness cannot be shown.
func CheckContiguous(wantedGTIDs, knownGTIDs, appliedPosition string, transactions []Transaction) error {
	want, err := lastSequenceNumbers(wantedGTIDs)
	if err != nil {
		return err
	}
	lastKnown, err := lastSequenceNumbers(knownGTIDs)
	if err != nil {
		return err
	}

	appliedByDomain := map[string]uint64{}
	for gtid := range gtidset.Elements(appliedPosition) {
		source, n, err := gtidset.Cut(gtid)
		if err != nil {
			return err
		}
		appliedByDomain[source.Domain()] = n
	}

	present := map[string]bool{}
	for _, t := range transactions {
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
