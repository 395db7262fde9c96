package rebuild

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
)

func TestOnlyRowsCopiedUnderALockCount(t *testing.T) {
	engines := func(list *model.EngineTables) string {
		var names []string
		for _, name := range list.Names() {
			names = append(names, name.Table)
		}
		return strings.Join(names, " ")
	}

	for _, c := range []struct {
		has                string
		xtrabackupSees     bool
		incomplete, memory string
	}{
		{"MEMORY", false, "", "MEMORY"},
		{"MyISAM CSV MEMORY", false, "MyISAM CSV", "MEMORY"},
		{"MyISAM CSV MEMORY", true, "", "MEMORY"},
		{"CSV ARCHIVE", true, "CSV ARCHIVE", ""}, // only a MyISAM table makes the tool take its lock
		{"MyISAM ROCKSDB", true, "ROCKSDB", ""},
	} {
		var tables []model.EngineTable
		for engine := range strings.FieldsSeq(c.has) {
			tables = append(tables, model.NewEngineTable(model.TableName{Schema: "s", Table: engine}, engine))
		}
		got := classifyOmitted(tables, c.xtrabackupSees)
		if engines(got.incomplete) != c.incomplete || engines(got.memory) != c.memory {
			t.Errorf("%+v: incomplete %q, MEMORY %q", c, engines(got.incomplete), engines(got.memory))
		}
	}
}
