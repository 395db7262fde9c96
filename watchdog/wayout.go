package watchdog

import "cmp"

// Way is what ends a fault that no rebuild cures by itself.
func (d Diagnosis) Way() string {
	return cmp.Or(d.WayOut, d.Reason.Way(), ReasonUnrecognised.Way())
}

// OfData says that the data are in doubt, and not replication.
func (d Diagnosis) OfData() bool {
	return d.Reason == ReasonObjectsMissing || d.Reason == ReasonHistoryLost || d.Reason == ReasonOtherHistory
}

// Cure is what ends a fault for which nothing is done by itself but doing; empty where
// that helps, and where nothing is wrong.
func (d Diagnosis) Cure(doing Rung) string {
	switch {
	case d.WayOut != "" && d.Rung != RungFollow:
		return d.WayOut
	case d.Class == "", d.Class == ClassHealthy, d.Class == ClassLagging, d.OfData(), d.Reason == ReasonWiped,
		doing.weighed(), d.Rung.weighed():
		return ""
	case doing.Mild():
		return d.byOperator()
	}
	return d.Way()
}

// byOperator is what an operator can do about the cause of a fault that is only tried again
// until that is gone: no copy follows, and to start replication by hand helps no more.
func (d Diagnosis) byOperator() string {
	way, n := d.Way(), len(d.Cures)
	if n == 0 || !d.Cures[n-1].Mild() || way == startsAgain {
		return ""
	}
	return way
}

// MachineWay is what ends a condition that the server's machine tells, where a rebuild does not;
// empty where there is none.
func (s State) MachineWay() string {
	if c := s.Find(OfMachine); c.ID != ReasonServerDies {
		return c.ID.Way()
	}
	return ""
}

// WayOut is what ends the trouble of a server that cannot be looked at, where it is not
// known to be dead: else a rebuild can make it anew.
func (t Trouble) WayOut() string {
	if t == TroubleDown || t == TroubleNone {
		return "start mysqld; where it does not come up, mend what its error log names, then `resilver plan`"
	}
	return t.condition().Way()
}
