package sidecar

import "resilver/healing/clone/donor"

// donorAccount returns the account through which this node's server is being cloned, or "" if it is not a donor now.
// It never returns root, which a mysqld that runs as root shares with clients that can write despite read_only.
func (s *Sidecar) donorAccount() string {
	lease := s.raft.State().Lease
	if lease == nil || lease.Donor != s.cfg.Node.Name {
		return ""
	}
	if account := donor.Account(s.lastObservation()); account != "root" {
		return account
	}
	return ""
}
