package sandbox

import (
	"errors"
	"fmt"

	"resilver/watchdog/gtidset"
)

// GTIDSets are what the GTID rule weighs.
type GTIDSets struct {
	Executed string // in the copy, as booted
	Reported string // with the backup; empty: the method reports none
	// Replicated says that the donor of a copy of MariaDB is a replica, and
	// Reported what it had applied of its source.
	Replicated bool
	Donor      string // what the donor had executed, read after the copy ended
}

// GTIDRule says whether the copy's GTID state must be restored to the set
// reported with the backup (true), or is right as it is (false). An error
// means that the copy is not one of the donor's past.
func GTIDRule(s GTIDSets) (bool, error) {
	if s.Executed == "" && s.Reported == "" {
		return false, errors.New("GTID check: the clone's GTID set is empty")
	}
	if s.Reported != "" {
		below, err := gtidset.Subset(s.Executed, s.Reported)
		if err != nil {
			return false, fmt.Errorf("GTID check: %w", err)
		}
		above, err := gtidset.Subset(s.Reported, s.Executed)
		if err != nil {
			return false, fmt.Errorf("GTID check: %w", err)
		}
		switch {
		case below && above:
			return false, nil
		case below:
			return true, nil
		case !above:
			return false, fmt.Errorf("GTID check: the clone has executed %s, but the backup reported %s: neither set contains the other", s.Executed, s.Reported)
		}
	}
	if s.Donor == "" {
		return false, errors.New("GTID check: the donor's GTID set is unknown")
	}
	return false, checkDonorHas("the clone has executed", s.Executed, s.Donor)
}

// PositionRule is the position that a copy of MariaDB is at: the one reported
// with it, if the donor has executed it, and nothing in the copy is behind it
// in its domain. What a primary's copy says of its position is of no use: the
// table is empty or old.
//
// A replica's table is written by the very transactions that the copy holds,
// and the tool asks the server's memory, which follows a moment after a commit
// that it waited for (seen on 10.11 under load: one transaction behind). There
// the table counts where it is ahead, as far as the donor has it; a table that
// is behind is that of a copy which lacks transactions.
func PositionRule(s GTIDSets) (string, error) {
	switch {
	case s.Reported == "":
		return "", errors.New("GTID check: the backup reported no position")
	case s.Donor == "":
		return "", errors.New("GTID check: the donor's GTID set is unknown")
	}
	if err := checkDonorHas("the backup reported", s.Reported, s.Donor); err != nil {
		return "", err
	}
	reported, err := lastSequenceByDomain(s.Reported)
	if err != nil {
		return "", err
	}
	executed, err := lastSequenceByDomain(s.Executed)
	switch {
	case err != nil:
		return "", err
	case s.Replicated && !hasReached(executed, reported):
		return "", fmt.Errorf("GTID check: the clone has executed %s, which is behind the reported %s", s.Executed, s.Reported)
	case hasReached(reported, executed):
		return s.Reported, nil
	case !s.Replicated:
		return "", fmt.Errorf("GTID check: the clone has executed %s, which is not within the reported %s", s.Executed, s.Reported)
	}
	return s.Executed, checkDonorHas("the clone has executed", s.Executed, s.Donor)
}

// checkDonorHas wants a set to be part of what the donor has executed.
func checkDonorHas(what, set, donor string) error {
	known, err := gtidset.Subset(set, donor)
	if err != nil {
		return fmt.Errorf("GTID check: %w", err)
	}
	if !known {
		return fmt.Errorf("GTID check: %s %s, which is more than the donor's %s", what, set, donor)
	}
	return nil
}

// hasReached says that in no domain is b ahead of a.
func hasReached(a, b map[uint32]uint64) bool {
	for domain, n := range b {
		if at, ok := a[domain]; !ok || n > at {
			return false
		}
	}
	return true
}

// lastSequenceByDomain is the largest sequence number of each domain in a list of
// domain-server-sequence.
func lastSequenceByDomain(set string) (map[uint32]uint64, error) {
	list, ok := gtidset.ParseMariaDB(set)
	if !ok {
		return nil, fmt.Errorf("GTID check: %q is not a position", set)
	}

	last := map[uint32]uint64{}
	for _, gtid := range list {
		last[gtid.Domain] = max(last[gtid.Domain], gtid.Sequence)
	}
	return last, nil
}
