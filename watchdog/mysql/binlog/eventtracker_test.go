package binlog

import (
	"strings"
	"testing"

	"resilver/watchdog/state"
)

func TestEventTrackerFollowsStatements(t *testing.T) {
	const daily = " ON SCHEDULE EVERY 1 DAY "
	events := []state.Event{{Schema: "a", Name: "up"}, {Schema: "a", Name: "down"}, {Schema: "a", Name: "né`w"}, {Schema: "b", Name: "up"}}

	for statements, want := range map[string]string{
		"INSERT INTO event VALUES ('DISABLE')":                                                      "a.up",
		"CREATE DEFINER=`x`@`%` TRIGGER event BEFORE INSERT ON t FOR EACH ROW DO 0":                 "a.up",
		"CREATE DEFINER=`x`@`%` EVENT `Né``w`" + daily + "DO ALTER EVENT up DISABLE":                "a.up a.né`w",
		"CREATE EVENT `n\xe9``w`" + daily + "COMMENT 'it''s \\' DISABLE' DO DO 0":                   "a.up a.né`w",
		"/*!50106 CREATE*/ /*!50117 DEFINER=x@10.0.0.1*/ /*!50106 EVENT b.up" + daily + "DO DO 0*/": "a.up b.up",
		"CREATE EVENT b.up" + daily + "DISABLE ON SLAVE DO DO 0":                                    "a.up",
		"CREATE EVENT IF NOT EXISTS down" + daily + "DO DO 0":                                       "a.up",
		"CREATE OR REPLACE EVENT down" + daily + "DO DO 0":                                          "a.up a.down",
		"-- why\nalter definer = current_user() event down /* disable */ enable":                    "a.up a.down",
		"SET STATEMENT max_statement_time = 1 FOR ALTER EVENT up DISABLE":                           "",
		"ALTER EVENT up" + daily + ";ALTER EVENT down" + daily:                                      "a.up",
		"ALTER EVENT up RENAME TO b . up":                                                           "b.up",
		"DROP EVENT IF EXISTS down;CREATE EVENT IF NOT EXISTS down" + daily + "DO DO 0":             "a.up a.down",
		"DROP DATABASE A": "a.up",
		"DROP SCHEMA `a`": "",
	} {
		tracker := NewEventTracker(events[:2], events[:1], false)
		for text := range strings.SplitSeq(statements, ";") {
			tracker.observe(text, "a")
		}

		var enabled []string
		for _, event := range tracker.Enabled(events) {
			enabled = append(enabled, event.Schema+"."+event.Name)
		}
		if got := strings.Join(enabled, " "); got != want {
			t.Errorf("%s: %q enabled, want %q", statements, got, want)
		}
	}
}
