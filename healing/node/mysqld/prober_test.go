package mysqld

import (
	"context"
	"testing"

	"resilver/healing/node/service"
)

type exitedService struct {
	loggingService
	exit string
}

func (s exitedService) Status(context.Context) (service.Status, error) {
	return service.Status{Crashes: 1, LastExit: s.exit}, nil
}

func TestLogDoesNotExplainSIGKILL(t *testing.T) {
	for exit, want := range map[string]string{
		"signal: killed":         "",
		"signal: killed, signal": "",
		"exit status 1":          "some error",
	} {
		prober := NewProber(Instance{Service: exitedService{loggingService{log: "[ERROR] some error\n"}, exit}})
		if got := prober.serviceStatus(t.Context(), &LastSeen{Datadir: t.TempDir()}).LoggedErrors; got != want {
			t.Errorf("%s: the cause is %q, want %q", exit, got, want)
		}
	}
}
