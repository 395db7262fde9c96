package mysql

import (
	"fmt"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// ReusableGTIDs returns the GTIDs that a server could assign a second time after its data is replaced by a clone, if it
// then writes under its current identity. The parameter lost is the set of the server's transactions that the clone
// lacks. The parameter cloned is the clone's GTID set, and self is a probe of the server.
//
// MySQL numbers transactions per server_uuid, so every lost GTID with the server's UUID is returned, and the server
// must get a new UUID. MariaDB continues from the highest sequence number of a domain, so only the server's own GTIDs
// above the clone's highest number in their domain are returned.
func ReusableGTIDs(lost, cloned string, self state.Observation) (string, error) {
	if self.Flavor == flavorMariaDB {
		return reusableOnMariaDB(lost, cloned, self.ServerID)
	}
	lost = stripWhitespace(lost)
	if err := (mySQL{}).validateGTIDSet(lost); err != nil {
		return "", err
	}
	return state.WrittenOn(lost, self.ServerUUID), nil
}

// reusableOnMariaDB returns the GTIDs that a MariaDB server could assign a second time after its data is replaced by a
// clone. The parameter lost is the set of the server's transactions that the clone lacks. The parameter cloned is the
// clone's GTID set. A lost GTID is returned if it has the given server_id, and its sequence number is above the clone's
// highest in that domain.
func reusableOnMariaDB(lost, cloned string, serverID uint32) (string, error) {
	lostSet, err := parseMariaDBGTIDs(lost)
	if err != nil {
		return "", err
	}
	clonedSet, err := parseMariaDBGTIDs(cloned)
	if err != nil {
		return "", err
	}

	var reusable []gtidset.MariaDBGTID
	for _, gtid := range lostSet.MariaDB() {
		highest, _ := clonedSet.LastInDomain(gtid.Domain)
		if gtid.ServerID == serverID && gtid.Sequence > highest {
			reusable = append(reusable, gtid)
		}
	}
	return gtidset.FromMariaDB(reusable).String(), nil
}

// AdvanceSequenceHint returns instructions for an operator on how to raise a MariaDB primary's GTID sequence numbers to
// those in the given set. The set comes from [ReusableGTIDs]: it holds the GTIDs that a server could assign a second
// time after a clone.
//
// In its own GTID domain, the primary must raise its sequence number by committing transactions. A number that is set
// by hand there could be assigned twice. The primary never writes to other domains, so their numbers must be set by
// hand.
func AdvanceSequenceHint(set string, primary state.Observation) (string, error) {
	reusable, err := parseMariaDBGTIDs(set)
	if err != nil {
		return "", err
	}
	executed, err := parseMariaDBGTIDs(primary.Executed)
	if err != nil {
		return "", err
	}

	var commands []string // for other domains
	waitHint := ""        // for the primary's domain
	for _, gtid := range reusable.MariaDB() {
		highest, _ := executed.LastInDomain(gtid.Domain)
		// An older sidecar does not report the primary's domain. It may then be any in which the primary has transactions.
		isPrimaryDomain := primary.Domain == fmt.Sprint(gtid.Domain) || primary.Domain == "" && highest > 0
		if isPrimaryDomain {
			waitHint = fmt.Sprintf("once the primary has written %d more transaction(s) in domain %d; if it is idle, run `%s` on the primary that many times",
				gtid.Sequence-highest, gtid.Domain, noOpLoggedStatement)
			continue
		}
		// With a single SET statement, gtid_strict_mode would check the number against the previous domain.
		commands = append(commands,
			fmt.Sprintf("`SET gtid_domain_id=%d; SET gtid_seq_no=%d; %s`", gtid.Domain, gtid.Sequence, noOpLoggedStatement))
	}

	if len(commands) == 0 {
		return "wait: this clears automatically " + waitHint, nil
	}
	hint := "the primary writes to a different GTID domain, so run this once on the primary and then disconnect: " +
		strings.Join(commands, ", ") + "; no application may write to that domain in the meantime"
	if waitHint != "" {
		hint += "; the rest clears " + waitHint
	}
	return hint, nil
}

// noOpLoggedStatement gets a GTID, and changes neither data nor counters.
const noOpLoggedStatement = "FLUSH QUERY CACHE"
