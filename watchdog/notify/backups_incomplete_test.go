package notify

import (
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func TestIncompleteBackupNamesItsTableAndFix(t *testing.T) {
	table := model.NewEngineTable(model.TableName{Schema: "wiki", Table: "search`index"}, "MyISAM")
	newest := &model.StoredBackup{ID: "b1", Incomplete: model.EngineTablesOf([]model.EngineTable{table})}

	problems := backupProblems(&admin.BackupStatus{Newest: newest})
	if len(problems) != 1 || !strings.HasSuffix(problems[0].Text, "ALTER TABLE `wiki`.`search``index` ENGINE=InnoDB;") {
		t.Errorf("%+v", problems)
	}
}
