package doctor

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
)

func TestPasswordExpiry(t *testing.T) {
	at := time.Date(2030, 4, 1, 0, 0, 0, 0, time.UTC)
	var f Findings
	f.CheckPasswordExpiry("db2", []ExpiringAccount{
		{Name: "resilver@localhost", At: at, Fix: "FIRST"},
		{Name: "repl@%", Replication: true, At: at, Fix: "SECOND"},
	})

	want := [][]string{
		{"resilver@localhost on db2", "2030-04-01", "the sidecar cannot log in", "on the primary", "FIRST;"},
		{"repl@% on db2", "replicas cannot connect to db2", "SECOND;"},
	}
	if len(f) != len(want) {
		t.Fatalf("got %+v", f)
	}
	for i, parts := range want {
		for _, part := range parts {
			if f[i].Verdict != admin.Warn || !strings.Contains(f[i].Text+f[i].Hint, part) {
				t.Errorf("%+v is no warning with %q", f[i], part)
			}
		}
	}
}
