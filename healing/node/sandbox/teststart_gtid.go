package sandbox

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
)

// GTIDSets are the sets that are compared to validate the GTID state of a clone.
type GTIDSets struct {
	// Executed is what the clone has executed when it starts.
	Executed string
	// Reported is the set that the backup tool reported. It is empty if the clone method reports none.
	Reported string
	// DonorIsReplica is set if a MariaDB donor is a replica. Reported is then what it had applied from its source.
	DonorIsReplica bool
	// Donor is what the donor had executed after the clone was taken.
	Donor string
}

// NeedsGTIDRestore reports whether a MySQL clone lacks some of the GTIDs that the backup reported (sets.Reported). Its
// GTID state must then be overwritten with the reported GTIDs. An error means that the clone cannot be shown to be a
// past state of the donor.
func NeedsGTIDRestore(sets GTIDSets) (bool, error) {
	if sets.Executed == "" && sets.Reported == "" {
		return false, errors.New("GTID check: the clone's GTID set is empty")
	}

	if sets.Reported != "" {
		withinReported, err := gtidset.Subset(sets.Executed, sets.Reported)
		if err != nil {
			return false, fmt.Errorf("GTID check: %w", err)
		}
		hasAllReported, err := gtidset.Subset(sets.Reported, sets.Executed)
		if err != nil {
			return false, fmt.Errorf("GTID check: %w", err)
		}

		switch {
		case withinReported && hasAllReported:
			return false, nil
		case withinReported:
			return true, nil
		case !hasAllReported:
			return false, fmt.Errorf("GTID check: the clone has executed %s, but the backup reported %s: neither set contains the other",
				sets.Executed, sets.Reported)
		}
	}

	// Nothing was reported, or the clone has more than that. It is valid only if the donor has all of its GTIDs.
	if sets.Donor == "" {
		return false, errors.New("GTID check: the donor's GTID set is unknown")
	}
	return false, checkDonorHas("the clone has executed", sets.Executed, sets.Donor)
}

// MariaDBClonePosition returns the GTID position of a MariaDB clone. That is normally the position that the backup
// reported. It fails unless the donor has executed that position, and the clone's gtid_slave_pos table (sets.Executed)
// is consistent with it:
//
// In a clone of a primary, that table is empty or out of date. It is an error only if the table is ahead of the
// reported position.
//
// In a clone of a replica, the table is written by the same transactions as the data. The backup tool reads the position
// from the server's memory instead, which is updated a moment after the commit (under load, MariaDB 10.11 was seen one
// transaction behind). So a table that is ahead is authoritative, provided the donor has executed that much. A table
// that is behind means that the clone lacks transactions.
func MariaDBClonePosition(sets GTIDSets) (string, error) {
	switch {
	case sets.Reported == "":
		return "", errors.New("GTID check: the backup reported no position")
	case sets.Donor == "":
		return "", errors.New("GTID check: the donor's GTID set is unknown")
	}
	if err := checkDonorHas("the backup reported", sets.Reported, sets.Donor); err != nil {
		return "", err
	}

	reported, err := lastSequenceByDomain(sets.Reported)
	if err != nil {
		return "", err
	}
	executed, err := lastSequenceByDomain(sets.Executed)
	if err != nil {
		return "", err
	}

	switch {
	case sets.DonorIsReplica && !hasReached(executed, reported):
		return "", fmt.Errorf("GTID check: the clone has executed %s, which is behind the reported %s",
			sets.Executed, sets.Reported)
	case hasReached(reported, executed):
		return sets.Reported, nil
	case !sets.DonorIsReplica:
		return "", fmt.Errorf("GTID check: the clone has executed %s, which is not within the reported %s",
			sets.Executed, sets.Reported)
	}
	return sets.Executed, checkDonorHas("the clone has executed", sets.Executed, sets.Donor)
}

// checkDonorHas fails unless set is a subset of the donor's executed GTIDs. In the error message, description comes
// before set, as in "the clone has executed".
func checkDonorHas(description, set, donorExecuted string) error {
	isSubset, err := gtidset.Subset(set, donorExecuted)
	if err != nil {
		return fmt.Errorf("GTID check: %w", err)
	}
	if !isSubset {
		return fmt.Errorf("GTID check: %s %s, which is more than the donor's %s", description, set, donorExecuted)
	}
	return nil
}

// hasReached reports whether position is at or beyond target in each of target's replication domains. Both map domain
// ids to sequence numbers.
func hasReached(position, target map[uint32]uint64) bool {
	for domain, wanted := range target {
		if reached, ok := position[domain]; !ok || wanted > reached {
			return false
		}
	}
	return true
}

// lastSequenceByDomain returns the highest sequence number of each replication domain in a list of MariaDB GTIDs.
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

// restoreGTIDs validates the clone's executed GTID set (the parameter executed), and corrects the clone's GTID state if
// necessary. On MySQL, a clone that lacks some of the GTIDs that the backup reported gets the reported set. On MariaDB,
// the state is always overwritten. restoreGTIDs returns the resulting set, and whether it has overwritten the state.
func (o *TestStartOptions) restoreGTIDs(ctx context.Context, db *mysql.Server, executed string) (set string, restored bool, err error) {
	if o.Restore != nil {
		set, err = o.Restore.addMarker(ctx, db, executed)
		return set, true, err
	}

	wanted := o.ReportedGTIDs
	needsRestore := true
	if detectEngine(o.Paths).alwaysRestoresGTIDs {
		wanted, err = o.mariaDBGTIDState(executed)
	} else {
		needsRestore, err = NeedsGTIDRestore(GTIDSets{Executed: executed, Reported: o.ReportedGTIDs, Donor: o.DonorExecuted})
	}
	if err != nil || !needsRestore {
		return executed, false, err
	}

	if err := db.SetGTIDExecuted(ctx, wanted); err != nil {
		return "", false, err
	}
	set, err = db.ExecutedGTIDs(ctx)
	return set, true, err
}

// mariaDBGTIDState returns the GTID state that a MariaDB clone must get. That is the clone's GTID position, together
// with the donor's GTIDs that precede that position. executed is the content of the clone's gtid_slave_pos table.
func (o *TestStartOptions) mariaDBGTIDState(executed string) (string, error) {
	position, err := MariaDBClonePosition(GTIDSets{
		Executed:       executed,
		Reported:       o.ReportedGTIDs,
		DonorIsReplica: o.DonorIsReplica,
		Donor:          o.DonorExecuted,
	})
	if err != nil {
		return "", err
	}

	if position != o.ReportedGTIDs {
		o.Logger.Info("the clone is ahead of the position that the backup reported",
			"position", position, "reported", o.ReportedGTIDs)
	}
	return gtidset.AtClonePosition(o.DonorExecuted, position)
}

// checkGTIDsUnchanged returns the clone's executed GTID set, and fails unless it equals want. Preparing the clone must
// not create errant transactions.
func checkGTIDsUnchanged(ctx context.Context, db *mysql.Server, want string) (string, error) {
	executed, err := db.ExecutedGTIDs(ctx)
	if err != nil {
		return "", err
	}

	equal, err := gtidset.Equal(executed, want)
	if err != nil {
		return "", err
	}
	if !equal {
		return "", fmt.Errorf("the clone's gtid_executed changed during the test-start from %s to %s", want, executed)
	}
	return executed, nil
}
