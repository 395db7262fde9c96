package mysql

import (
	"fmt"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// ReusableGTIDs is what of set, transactions that a copy lacks, the server could
// number other transactions by, once it has that copy and writes under the
// identity that it has now.
//
// MySQL numbers them by server_uuid, so it is all that is under this one: it
// must get another. MariaDB numbers on from the largest of a domain, so it is
// its own that are larger than any that the copy has in their domain.
func ReusableGTIDs(set, copied string, self state.Observation) (string, error) {
	if self.Flavor == flavorMariaDB {
		return reusableOnMariaDB(set, copied, self.ServerID)
	}
	set = oneLine(set)
	if err := (mySQL{}).validateGTIDSet(set); err != nil {
		return "", err
	}
	return state.WrittenOn(set, self.ServerUUID), nil
}

func reusableOnMariaDB(set, copied string, serverID uint32) (string, error) {
	lacking, err := parseMariaDBGTIDs(set)
	if err != nil {
		return "", err
	}
	clone, err := parseMariaDBGTIDs(copied)
	if err != nil {
		return "", err
	}

	var reusable []gtidset.MariaDBGTID
	for _, gtid := range lacking.MariaDB() {
		reached, _ := clone.LastInDomain(gtid.Domain)
		if gtid.ServerID == serverID && gtid.Sequence > reached {
			reusable = append(reusable, gtid)
		}
	}
	return gtidset.FromMariaDB(reusable).String(), nil
}

// AdvanceSequenceHint says how a MariaDB primary comes to have numbered as far as a set that is
// Reissuable. In its own domain a number that is set by hand could be given twice, so there
// it has to write on; in any other it never would.
func AdvanceSequenceHint(set string, primary state.Observation) (string, error) {
	own, err := parseMariaDBGTIDs(set)
	if err != nil {
		return "", err
	}
	has, err := parseMariaDBGTIDs(primary.Executed)
	if err != nil {
		return "", err
	}
	var ways []string
	waits := ""
	for _, gtid := range own.MariaDB() {
		// An older sidecar does not tell the domain: any may be the primary's that it has transactions in.
		if until, _ := has.LastInDomain(gtid.Domain); primary.Domain == fmt.Sprint(gtid.Domain) || primary.Domain == "" && until > 0 {
			waits = fmt.Sprintf("once the primary has written %d more transaction(s) in domain %d; if it is idle, run `%s` on the primary that many times", gtid.Sequence-until, gtid.Domain, noOpLoggedStatement)
		} else { // in one SET, gtid_strict_mode would hold the number against the domain before
			ways = append(ways, fmt.Sprintf("`SET gtid_domain_id=%d; SET gtid_seq_no=%d; %s`", gtid.Domain, gtid.Sequence, noOpLoggedStatement))
		}
	}
	if len(ways) == 0 {
		return "wait: this clears automatically " + waits, nil
	}
	way := "the primary writes to a different GTID domain, so run this once on the primary and then disconnect: " + strings.Join(ways, ", ") + "; no application may write to that domain in the meantime"
	if waits != "" {
		way += "; the rest clears " + waits
	}
	return way, nil
}

// noOpLoggedStatement gets a GTID, and changes neither data nor counters.
const noOpLoggedStatement = "FLUSH QUERY CACHE"
