package gtidset

import "maps"

// History is what a server knows about its own transactions.
type History struct {
	Logged     Set    // executed, or waiting for a semi-sync acknowledgement
	Replicated Set    // MariaDB's gtid_slave_pos
	ServerID   uint32 // 0 if unknown
}

// Errant returns the transactions of s that a primary lacks. holder is the server_id of the server that
// has s, or 0. On MySQL this is a subtraction. A MariaDB primary can have transactions without listing
// them; see predatesClone and withoutDeletedDomains.
func (s Set) Errant(holder uint32, primary History) Set {
	errant := s.Subtract(primary.Logged)
	if len(primary.Logged.mysql) > 0 {
		return errant
	}

	// A stray write has the holder's own server_id, so those GTIDs are never taken for older history.
	maps.DeleteFunc(errant.mariadb, func(w writer, last uint64) bool {
		return w.serverID != holder && primary.predatesClone(w, last)
	})

	if primary.ServerID == 0 || primary.ServerID == holder || primary.Logged.IsEmpty() {
		return errant
	}
	return primary.withoutDeletedDomains(errant)
}

// predatesClone reports whether the MariaDB server may have the GTID of w with this sequence number through the clone
// from which it was set up, without listing it. A clone comes with only the last GTID of each domain, so the server
// lists nothing for writers that wrote only before the clone.
func (h History) predatesClone(w writer, sequence uint64) bool {
	_, known := h.Logged.mariadb[w]
	reached, replicated := h.Replicated.LastInDomain(w.domain)
	return !known && replicated && sequence <= reached
}

// withoutDeletedDomains returns errant without the GTIDs that h's server wrote in MariaDB domains that it no longer
// lists. It is assumed to have dropped them with FLUSH BINARY LOGS DELETE_DOMAIN_ID, which does not replicate. What
// other servers wrote there stays errant. If h's server also lacks its own GTIDs in a domain that it still lists,
// errant is returned unchanged.
func (h History) withoutDeletedDomains(errant Set) Set {
	rest := errant.clone()
	for w := range errant.mariadb {
		if w.serverID != h.ServerID {
			continue
		}
		if _, exists := h.Logged.LastInDomain(w.domain); exists {
			return errant // it has lost its latest commits, and may have lost whole domains with them
		}
		delete(rest.mariadb, w)
	}
	return rest
}

// Lost returns what a server that once had s lacks now. A MariaDB domain that is gone entirely counts as
// deleted (DELETE_DOMAIN_ID) and not as lost, provided that another one remains.
func (s Set) Lost(now Set) Set {
	lost := s.Subtract(now)
	if len(now.mariadb) == 0 {
		return lost
	}
	return lost.InDomainsOf(now)
}

// AtClonePosition returns the GTID set of a clone. position is what the backup tool reported for the clone, and s is what the donor
// has executed by now. A MySQL backup reports its whole set. A MariaDB backup reports only the last GTID of each
// domain, so the GTIDs of servers that wrote before that are added from s.
func (s Set) AtClonePosition(position Set) Set {
	set := position.clone()
	for w, last := range s.mariadb {
		_, named := position.mariadb[w]
		reached, found := position.LastInDomain(w.domain)
		if !named && found && last <= reached {
			set.mariadb[w] = last
		}
	}
	return set
}
