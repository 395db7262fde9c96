//go:build proof

package sandbox

import (
	"testing"

	"resilver/watchdog/mysql"
)

// TestRecordedSettingsAreReproduced starts a server with the settings of another, and reads them back.
func TestRecordedSettingsAreReproduced(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		t.Setenv("TZ", "Australia/Lord_Howe") // its summer time is 30 minutes ahead
		c.args = []string{"--default-time-zone=-03:30", "--ft-stopword-file=", "--ft-boolean-syntax=+ -><()~*:\"\"|&", "--lc-time-names=de_DE",
			"--character-set-server=cp1250", "--innodb-file-per-table=OFF", "--loose-old-mode=", "--loose-mysql56-temporal-format=OFF",
			"--loose-system-versioning-alter-history=KEEP", "--loose-sql-generate-invisible-primary-key=ON", "--innodb-compression-level=9"}
		c.takeBackup()
		primary, err := mysql.Open(mysql.Options{Socket: c.primary.socket, User: c.root, Timeout: serveStatementTimeout, Logger: c.options.Logger})
		check(t, err)
		defer func() { _ = primary.Disconnect() }()
		want, err := primary.DataSettings(t.Context())
		check(t, err)
		if len(want.Unrecorded) > 0 || len(want.SystemZone) < 100 || want.Stopwords == nil {
			t.Fatalf("recorded: %+v", want)
		}

		// The queries cover a year, and the second of a change.
		const hours = "SELECT SUM(CRC32(CONVERT_TZ('2026-01-01' + INTERVAL (a.i * 100 + b.i) * 53 MINUTE, 'SYSTEM', '+00:00'))) FROM shop.n a, shop.n b"
		c.primary.exec("CREATE TABLE n (i INT PRIMARY KEY)", "INSERT INTO n WITH RECURSIVE s (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 99) SELECT i FROM s")
		queries := []string{hours, "SELECT CONVERT_TZ('2026-10-03 15:29:59', '+00:00', 'SYSTEM'), CONVERT_TZ('2026-10-03 15:30:00', '+00:00', 'SYSTEM')"}
		for name := range want.Variables {
			if name != "max_allowed_packet" {
				queries = append(queries, "SHOW GLOBAL VARIABLES WHERE Variable_name = '"+name+"'")
			}
		}
		rows := rowsOf(t, c.primary.db, queries...)

		t.Setenv("TZ", "Asia/Tokyo")
		datadir, serve := c.unpack(), c.serveOptions(t)
		_, err = ReplayInDirectory(t.Context(), serve, datadir, Replay{Executed: c.backup, Settings: want, Source: &pieces{list: c.archive(10)}})
		check(t, err)
		serve.Settings = want
		c.checkServed(serve, datadir, rows, queries...)
	})
}
