package state

import "testing"

func TestDirectAnswerCarriesWarningsOnlyInItsObservation(t *testing.T) {
	obs := observation(func(o *Observation) { o.SocketDeleted = true })
	s := FromObservation(obs)
	report, diagnosis := WithoutHousekeepingWarnings(new(Memory).Report(s, nil, obs, obs, obs.At), Diagnose("db2", s, nil))
	if len(report.Conditions) > 0 || report.Reason != "" || diagnosis.Reason != "" {
		t.Errorf("an older release would see %+v and %+v", report, diagnosis)
	}

	received := FromPeer(report, diagnosis, &obs, "db2", "db1")
	if received.May(Donate) != No || received.May(Read|Promote) != Yes {
		t.Errorf("this release sees %+v", received.Conditions)
	}
}
