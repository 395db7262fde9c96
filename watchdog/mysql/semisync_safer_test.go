package mysql

import "testing"

func TestSaferSemiSyncSetting(t *testing.T) {
	for _, c := range []struct {
		name, own, inherited string
		want                 bool
	}{
		{"timeout", "3600000", "10000", true},
		{"timeout", "18446744073709551615", "4294967295", true},
		{"timeout", "9000", "10000", false},
		{"timeout", "", "10000", false},
		{"wait_point", "AFTER_SYNC", "AFTER_COMMIT", true},
		{"wait_point", "AFTER_COMMIT", "AFTER_SYNC", false},
		{"wait_no_replica", "ON", "OFF", true},
		{"wait_no_replica", "OFF", "ON", false},
		{"wait_for_replica_count", "2", "1", true},
		{"wait_for_replica_count", "1", "1", false},
	} {
		if got := isSafer(c.name, c.own, c.inherited); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
