package mysql

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestSidecarAddsNothingToErrorLog checks that the sidecar's connections leave no entry in the server's error log, even
// at the highest verbosity. An aborted connection would leave one, and a connection that ends before the login does so
// even by default.
func TestSidecarAddsNothingToErrorLog(t *testing.T) {
	waitHealthy(t)
	lab.source.mustExec(t, "SET GLOBAL log_error_verbosity = 3")
	defer lab.source.mustExec(t, "SET GLOBAL log_error_verbosity = DEFAULT")
	lab.source.checkErrorLogStaysQuiet(t, Options{User: "resilver"}, true)
}

func TestMariaDBSidecarAddsNothingToErrorLog(t *testing.T) {
	p := mariaPair(t)
	p.source.mustExec(t, "SET GLOBAL log_warnings = 4")
	defer p.source.mustExec(t, "SET GLOBAL log_warnings = DEFAULT")
	p.source.checkErrorLogStaysQuiet(t, Options{User: "resilver", Password: pw(sidecarPassword)}, false)
}

func (n *node) checkErrorLogStaysQuiet(t *testing.T, o Options, offersTLS bool) {
	t.Helper()
	log := filepath.Join(n.dir, "error.log")
	before, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	number, err := os.ReadFile(filepath.Join(n.dir, "pid"))
	if err != nil {
		t.Fatal(err)
	}
	for range 5 {
		o.Socket = n.socket
		s := openServer(t, o)
		for range 3 {
			if obs := s.Observe(t.Context()); !obs.Reachable {
				t.Fatal(obs.Err)
			}
			if pid, err := s.ListenerPID(t.Context()); err != nil || strconv.Itoa(pid) != strings.TrimSpace(string(number)) {
				t.Fatalf("process %d listens, %v, want %s", pid, err, number)
			}
		}
		if err := s.Disconnect(); err != nil {
			t.Fatal(err)
		}
	}
	c := SourceConfig{Host: "127.0.0.1", Port: n.port, User: "repl", Password: pw(replPassword), GetSourcePublicKey: true}
	if err := TryLogin(t.Context(), c); err != nil {
		t.Error(err)
	}
	c.GetSourcePublicKey = false
	if offers, err := OffersTLS(t.Context(), c); err != nil || offers != offersTLS {
		t.Errorf("offers TLS: %v, %v", offers, err)
	}
	n.mustExec(t, "FLUSH ERROR LOGS")
	after, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	if said := string(after[len(before):]); strings.Contains(said, "Aborted") || strings.Contains(said, "communication") {
		t.Errorf("its error log says:\n%s", said)
	}
}
