package rebuild

import (
	"context"
	"fmt"
	"strconv"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// sequenceGap is how many MariaDB sequence numbers a restore skips at least. It covers the transactions that are written
// until the primary is fenced, and those of nodes that could not be asked.
const sequenceGap = 1_000_000_000

// restoreMarker returns the GTIDs that mark restored data; see [state.Restore]. They also keep the restored server from
// reusing a GTID. On MySQL the marker is the first GTID of the server's new server_uuid. On MariaDB it has a
// far higher sequence number in each domain.
func (r *Rebuild) restoreMarker(ctx context.Context, nodes []state.Observation) (string, error) {
	if r.journal.Flavor != "mariadb" {
		return r.journal.NewUUID + ":1", nil
	}
	values, err := r.opts.Server.Variables(ctx, "gtid_domain_id")
	if err != nil {
		return "", err
	}
	domain, err := strconv.ParseUint(values["gtid_domain_id"], 10, 32)
	if err != nil {
		return "", fmt.Errorf("read gtid_domain_id: %w", err)
	}

	used := []string{r.journal.Restore.Executed()}
	for _, node := range nodes {
		used = append(used, node.Executed)
	}
	if previous := r.opts.Leases.State().Restore; previous != nil {
		used = append(used, previous.Marker) // the nodes that have it may be down
	}
	return mariaDBMarker(uint32(domain), r.facts.Self.ServerID, used)
}

// mariaDBMarker returns one GTID of the server for its own domain, and for each domain in the GTID sets usedSets.
func mariaDBMarker(ownDomain, serverID uint32, usedSets []string) (string, error) {
	var used gtidset.Set
	for _, text := range usedSets {
		set, err := gtidset.Parse(text)
		if err != nil {
			return "", err
		}
		used = used.Union(set)
	}

	marker := append(used.MariaDB(), gtidset.MariaDBGTID{Domain: ownDomain})
	for i, gtid := range marker {
		last, _ := used.LastInDomain(gtid.Domain)
		marker[i] = gtidset.MariaDBGTID{Domain: gtid.Domain, ServerID: serverID, Sequence: (last/sequenceGap + 2) * sequenceGap}
	}
	return gtidset.FromMariaDB(marker).String(), nil
}
