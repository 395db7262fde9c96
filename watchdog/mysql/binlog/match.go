package binlog

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// SetOf is the set of transactions, as a list for a server of the flavour.
func SetOf(flavor string, list []Transaction) (string, error) {
	s := &gtidSetBuilder{mariadb: flavor == "mariadb"}
	for _, t := range list {
		if err := s.add(t.GTID); err != nil {
			return "", err
		}
	}
	return s.String(), nil
}

// SetMatcher tells the transactions of a set that a server wrote down. On MariaDB
// a number stands for all before it of the same writer, so there it is those
// after the last that but has of that writer.
func SetMatcher(flavor, set, but string) (func(gtid string) bool, error) {
	if flavor == "mariadb" {
		return mariaDBMatcher(set, but)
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

func mariaDBMatcher(set, but string) (func(gtid string) bool, error) {
	last, err := lastSequenceNumbers(set)
	if err != nil {
		return nil, err
	}
	before, err := lastSequenceNumbers(but)
	if err != nil {
		return nil, err
	}
	return func(gtid string) bool {
		of, n, err := gtidset.Cut(gtid)
		return err == nil && n > before[of] && n <= last[of]
	}, nil
}

// Contiguous says whether the transactions of a set of MariaDB that came from
// other servers are all there: of each writer every number after the last that
// is known elsewhere, or, of one known only here, after what is applied.
// Who wrote the numbers in between is not known, so that a gap is no proof of
// anything.
func Contiguous(set, known, applied string, found []Transaction) error {
	want, err := lastSequenceNumbers(set)
	if err != nil {
		return err
	}
	elsewhere, err := lastSequenceNumbers(known)
	if err != nil {
		return err
	}
	upTo := map[string]uint64{} // by domain
	for one := range gtidset.Elements(applied) {
		of, n, err := gtidset.Cut(one)
		if err != nil {
			return err
		}
		upTo[of.Domain()] = n
	}
	there := map[string]bool{}
	for _, t := range found {
		there[t.GTID] = true
	}
	for of, last := range want {
		from := elsewhere[of]
		if from == 0 {
			from = upTo[of.Domain()]
		}
		for n := from + 1; n <= last; n++ {
			if gtid := fmt.Sprintf("%s-%d", of, n); !there[gtid] {
				return fmt.Errorf("%s is not in the logs", gtid)
			}
		}
	}
	return nil
}

// lastSequenceNumbers is the last number of each writer in a set of MariaDB.
func lastSequenceNumbers(set string) (map[gtidset.Source]uint64, error) {
	out := map[gtidset.Source]uint64{}
	for one := range gtidset.Elements(set) {
		of, n, err := gtidset.Cut(one)
		if err != nil {
			return nil, err
		}
		out[of] = max(out[of], n)
	}
	return out, nil
}
