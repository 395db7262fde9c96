package gtidset

import "maps"

// History is what a server knows about its own transactions.
type History struct {
	Logged     Set    // executed, or waiting for a semi-sync acknowledgement
	Replicated Set    // MariaDB's gtid_slave_pos
	ServerID   uint32 // 0 if unknown
}

// Errant returns the transactions of s that the primary lacks. holderID is the server_id of the server from which s was
// read, or 0. On MySQL this is a subtraction. A MariaDB primary can have transactions without listing them, and those
// are not errant. They may be older than the clone from which it was set up, or be in a domain that it has deleted.
func (s Set) Errant(holderID uint32, primary History) Set {
	errant := s.Subtract(primary.Logged)
	if len(primary.Logged.mysql) > 0 {
		return errant
	}

	// Drop the GTIDs that are older than the primary's clone. Never drop those with the server_id holderID, because an
	// accidental write on that server has that ID.
	maps.DeleteFunc(errant.mariadb, func(w writer, last uint64) bool {
		return w.serverID != holderID && primary.predatesClone(w, last)
	})

	if primary.ServerID == 0 || primary.ServerID == holderID || primary.Logged.IsEmpty() {
		return errant
	}
	return primary.withoutDeletedDomains(errant)
}

// predatesClone reports whether the MariaDB server h may have a transaction that it does not list, because the
// transaction is older than the clone from which h was set up. w (domain and server_id) and sequence identify the
// transaction. A clone comes with only the last GTID of each domain. So h lists nothing for servers that wrote only
// before the clone.
func (h History) predatesClone(w writer, sequence uint64) bool {
	_, known := h.Logged.mariadb[w]
	reached, replicated := h.Replicated.LastInDomain(w.domain)
	return !known && replicated && sequence <= reached
}

// withoutDeletedDomains returns errantSet without the GTIDs that only look errant because the MariaDB server h has
// deleted their domain. Those are the GTIDs that h wrote itself in domains that it no longer lists. The server has
// presumably run FLUSH BINARY LOGS DELETE_DOMAIN_ID, which does not replicate. What other servers wrote in those
// domains stays errant. Nothing is removed if h also lacks its own GTIDs in a domain that it still lists.
func (h History) withoutDeletedDomains(errantSet Set) Set {
	rest := errantSet.clone()
	for w := range errantSet.mariadb {
		if w.serverID != h.ServerID {
			continue
		}
		if _, exists := h.Logged.LastInDomain(w.domain); exists {
			return errantSet // it has lost its latest commits, and may have lost whole domains with them
		}
		delete(rest.mariadb, w)
	}
	return rest
}

// Lost returns the transactions that a server has lost, given its earlier GTID set s and its currentSet. A MariaDB
// domain that is gone entirely counts as deleted (DELETE_DOMAIN_ID) and not as lost, provided that another domain
// remains.
func (s Set) Lost(currentSet Set) Set {
	lost := s.Subtract(currentSet)
	if len(currentSet.mariadb) == 0 {
		return lost
	}
	return lost.InDomainsOf(currentSet)
}

// AtClonePosition returns the complete GTID set of a clone. s is the donor's current executed set, and the argument is
// the position that the backup tool reported for the clone. A MySQL backup reports its whole set. A MariaDB backup
// reports only the last GTID of each domain. The GTIDs of other servers that wrote earlier in those domains are added
// from s.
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
