//go:build proof

package backup

import "testing"

func TestAYearOfDailyBackups(t *testing.T) {
	c := dailyBackupsUntil(t, "2027-12-31")
	c.requireDirs("2027-09-01 2027-10-01 2027-11-01 2027-12-01 2027-12-13 2027-12-20 2027-12-27 2027-12-30 2027-12-31")
	requireUnpacks(t, c.backups["2027-09-01"], c.data)
}
