package watchdog

// stopPoint is where an applier has stopped in a fault, so that one that was mended is told
// from one that only shows another of its errors.
type stopPoint struct {
	at       string // the transaction that it failed at; on MariaDB, which does not name it, the error itself
	executed string // MariaDB: what was applied then
}

func stopPointOf(v verdict, obs *Observation) stopPoint {
	switch {
	case v.evidence.Thread != string(applier):
		return stopPoint{}
	case obs.Flavor == mariadb && v.evidence.Message != "":
		return stopPoint{v.evidence.Message, obs.Executed}
	}
	return stopPoint{at: v.evidence.GTID}
}

// passed says that the applier has got past where it stood, and stands at another
// transaction now: that is another fault.
func (s stopPoint) passed(now stopPoint, obs *Observation) bool {
	switch {
	case s.at == "" || now.at == "" || s.at == now.at:
		return false
	case obs.Flavor == mariadb:
		return s.executed != now.executed
	}
	return Holds(obs.Executed, s.at)
}
