package install

import (
	"strings"
	"testing"
)

func TestServerSummaryNamesItsUnit(t *testing.T) {
	for unit, want := range map[string]string{"mysql.service": ", managed by mysql.service", "": ", not managed by systemd"} {
		if got := (&Server{Process: Process{Unit: unit}}).String(); !strings.HasSuffix(got, want) {
			t.Errorf("%q, want %q at its end", got, want)
		}
	}
}
