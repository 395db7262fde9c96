package series_test

import (
	"testing"

	"resilver/watchdog/series"
)

func TestServerOpensEarlierDataUnlessMySQLWouldSkipALongTermSeries(t *testing.T) {
	for _, c := range []struct {
		flavor       string
		server, data int
		want         bool
	}{
		{"mariadb", 1011, 1011, true},
		{"mariadb", 1108, 1006, true},
		{"mariadb", 1011, 1108, false},
		{"mariadb", 1108, 0, false},
		{"mysql", 804, 800, true},
		{"mysql", 907, 804, true},
		{"mysql", 907, 901, true},
		{"mysql", 900, 800, false},
		{"mysql", 800, 804, false},
		{"mysql", 2607, 907, true},
		{"mysql", 2607, 804, false},
	} {
		if got := series.CanOpen(c.flavor, c.server, c.data); got != c.want {
			t.Errorf("%s %d on the data of %d: got %t", c.flavor, c.server, c.data, got)
		}
	}
}
