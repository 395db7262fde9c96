package scan

import (
	"slices"

	"resilver/healing/rows/repair"
)

// nextTables returns the tables to compare next. They all have the same priority, so that the most urgent work finishes
// without waiting for other tables. From highest to lowest:
//  1. tables that a row repair has changed;
//  2. tables that an operator has named;
//  3. all tables, after a crash with unsafe settings or at an operator's request;
//  4. tables whose periodic comparison is due (the configuration key scan.every).
func (s *Scanner) nextTables() []*tableState {
	interval := s.opts.Settings().Interval
	cutoff := s.dueBefore(interval)

	s.mu.Lock()
	defer s.mu.Unlock()

	s.requests = slices.DeleteFunc(s.requests, func(r *request) bool { return r.listed && len(r.remaining) == 0 && !s.awaitsExaminationLocked(r) })
	s.stopped = false
	for _, r := range s.requests {
		r.begun = r.listed
	}

	_, repaired := s.unverifiedTablesLocked()
	named, unnamed := s.requestedTablesLocked(repaired)
	tiers := [][]*tableState{repaired, named, unnamed}
	if len(repaired)+len(named)+len(unnamed) == 0 && interval > 0 {
		tiers = [][]*tableState{s.stored.dueTables(cutoff)}
	}

	all := slices.Concat(tiers...)
	if len(all) == 0 || s.progress.tablesLeft <= 0 {
		s.progress = progress{tablesLeft: len(all)}
		for _, t := range all {
			s.progress.totalBytes += t.Bytes
		}
	}
	for _, tier := range tiers {
		if len(tier) > 0 {
			return tier[:min(len(tier), maxTablesPerComparison)]
		}
	}
	return nil
}

// requestedTablesLocked returns the tables that scan requests still wait for. It leaves out the tables in
// alreadyChosen. The first result has the tables that a request lists by name. The second has those that only a request
// for all tables covers.
func (s *Scanner) requestedTablesLocked(alreadyChosen []*tableState) (named, unnamed []*tableState) {
	for _, t := range s.stored.Tables {
		wantedBy := func(r *request) bool { return r.remaining[t.TableName] }
		if !slices.ContainsFunc(s.requests, wantedBy) || slices.Contains(alreadyChosen, t) {
			continue
		}

		if slices.ContainsFunc(s.requests, func(r *request) bool { return len(r.tables) > 0 && wantedBy(r) }) {
			named = append(named, t)
		} else {
			unnamed = append(unnamed, t)
		}
	}
	return named, unnamed
}

// urgent reports whether tables must be compared because of a row repair or a crash. Until that comparison has
// finished, this node can be neither a clone donor nor a candidate for promotion.
func (s *Scanner) urgent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unverified != nil || slices.ContainsFunc(s.requests, func(r *request) bool { return r.afterCrash })
}

// urgentWorkBlocked reports whether a comparison after a row repair or a crash is waiting for a precondition, such as
// running replication. It queries no server.
func (s *Scanner) urgentWorkBlocked() bool {
	_, err := s.currentPrimary()
	return err != nil && s.urgent()
}

// urgentWorkArrived reports whether tables need a comparison that runPass does not know of yet, because a server has
// crashed or a row repair has finished.
func (s *Scanner) urgentWorkArrived() bool {
	dir := s.opts.Datadir()
	if dir == "" || !s.opts.Idle() || s.disabledReason() != "" {
		return false
	}
	crash := s.opts.AfterCrash()
	repaired, err := repair.LoadUnverified(dir)

	s.mu.Lock()
	defer s.mu.Unlock()
	if !crash.Since.IsZero() && !crash.Since.Equal(s.crash.Since) {
		return true
	}
	// An error from LoadUnverified is ignored here, because the next runPass reports it.
	return err == nil && repaired != nil && (s.unverified == nil || repaired.At.After(s.unverified.At.Time))
}

// hasUnexaminedDifferences reports whether one of the tables has differing rows that have not been examined yet.
func (s *Scanner) hasUnexaminedDifferences(tables []*tableState) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.stored.Differences, func(d *difference) bool {
		return d.CheckedAt.IsZero() && slices.Contains(tables, s.stored.find(d.TableName))
	})
}
