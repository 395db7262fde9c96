package mysql

import (
	"errors"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// TestRepairRefusesTimeZoneDependentIndex checks that no rows are written if an index depends on the session's time
// zone.
func TestRepairRefusesTimeZoneDependentIndex(t *testing.T) {
	testtier.Integration(t)
	testTimeZoneDependentIndex(t, &lab.pair)
}

func TestMariaDBRepairRefusesTimeZoneDependentIndex(t *testing.T) {
	testTimeZoneDependentIndex(t, mariaPair(t))
}

func testTimeZoneDependentIndex(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	for definition, want := range map[string]bool{
		"d DATE AS (DATE(ts)) VIRTUAL, KEY (d)":                            true,
		"d DATE AS (FROM_UNIXTIME(n)) VIRTUAL, KEY (d)":                    true,
		"d INT, KEY x (d, (DATE(ts)))":                                     true,
		"e DATE AS (DATE(ts)) VIRTUAL, d INT AS (DAY(e)) VIRTUAL, KEY (d)": true,
		"d DATE AS (DATE(ts)) VIRTUAL":                                     false,
		"d DATE AS (DATE(ts)) STORED, KEY (d)":                             false, // a stored value is compared like any other
		"d DATE AS (DATE(at)) VIRTUAL, KEY (d), KEY (ts)":                  false,
		"d INT, KEY x (d, (n + 1))":                                        false,
	} {
		if p.replica.isMariaDB && (strings.Contains(definition, ", (") || strings.Contains(definition, "FROM_UNIXTIME")) {
			continue // MariaDB has no such indexes
		}
		p.source.mustExec(t, "DROP TABLE IF EXISTS cmp.z", "CREATE TABLE cmp.z (id INT PRIMARY KEY, ts TIMESTAMP(3) NULL, at DATETIME, n INT, "+definition+")")
		p.waitHealthy(t)
		err := replica.withSession(t.Context(), func(ss *session) error {
			l, err := ss.readLayout(t.Context(), model.TableName{Schema: "cmp", Table: "z"})
			return errors.Join(err, ss.checkWritableBySQL(t.Context(), l))
		})
		if is := err != nil && strings.Contains(err.Error(), "time zone"); is != want || err != nil && !is {
			t.Errorf("%s: %v", definition, err)
		}
	}
}

func TestUnreadableDefinitionIsNotBlamedOnTheTimeZone(t *testing.T) {
	p := mariaPair(t)
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	dropped := &tableLayout{TableName: model.TableName{Schema: "cmp", Table: "dropped"}}

	err := replica.withSession(t.Context(), func(ss *session) error { return ss.checkWritableBySQL(t.Context(), dropped) })
	if err == nil || strings.Contains(err.Error(), "time zone") {
		t.Errorf("a missing table: %v", err)
	}
}
