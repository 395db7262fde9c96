package seriestest

import (
	"database/sql/driver"
	"slices"
	"testing"
)

func TestNewer(t *testing.T) {
	for text, lack := range map[string][]int{
		"RESET BINARY LOGS AND GTIDS":                   {80042},
		"alter event e\n\tdisable on replica":           {80042},
		"GRANT TRANSACTION_GTID_TAG ON *.* TO x":        {80042},
		"CREATE TABLE t (v VECTOR(3))":                  {80042, 80406},
		"SELECT @@GLOBAL.innodb_native_foreign_keys":    {80042, 80406, 90500},
		"INSERT INTO `vector` VALUES ('vector')":        nil,
		"SHOW BINARY LOGS /* SHOW BINARY LOG STATUS */": nil,
	} {
		for _, version := range []int{80042, 80406, 90500, 90704} {
			if got := NewerWords(version, text); (len(got) > 0) != slices.Contains(lack, version) {
				t.Errorf("%s, to %d: %q", text, version, got)
			}
		}
	}
}

func TestDisguiseRejectsTaggedGTIDs(t *testing.T) {
	const id = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	for set, known := range map[string]bool{id + ":1-5:7": true, id + ":1-5:7:tag:1": false, id + ":_t:1": false, "AUTOMATIC": true, "AUTOMATIC:tag": false} {
		if _, err := translate("SET gtid_next = '"+set+"'", nil); (err == nil) != known {
			t.Errorf("%s: %v", set, err)
		}
	}
	if _, err := translate("SET GLOBAL gtid_purged = ?", []driver.NamedValue{{Value: id + ":tag:1"}}); err == nil {
		t.Error("a tag is taken as an argument")
	}
}
