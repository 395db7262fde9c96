package service

import "testing"

func TestSupervisorRestartsOnRequest(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	old := s.find(t)

	must(t, v.Restart(t.Context(), old))
	status := v.status(t)
	if isAlive(old.PID) || !status.Running || status.PID == old.PID || status.Crashes != 0 || status.LastExit != "exit status 0" {
		t.Fatalf("status %+v", status)
	}

	// A repeated request must not hit the next process.
	wantError(t, v.Restart(t.Context(), old), ErrOtherProcess, "not running")
	if now := v.status(t); now.PID != status.PID {
		t.Errorf("process %d was replaced by %d", status.PID, now.PID)
	}
}

func TestSupervisorDoesNotRestartAHeldServer(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	running := s.find(t)

	must(t, v.InhibitStart(t.Context()))
	wantError(t, v.Restart(t.Context(), running), ErrRefused, "keeping mysqld stopped")
	if !isAlive(running.PID) {
		t.Error("the server was stopped, although it could not be started again")
	}
}
