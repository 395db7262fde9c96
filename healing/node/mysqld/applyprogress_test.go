package mysqld

import (
	"testing"
	"time"

	"resilver/watchdog/mysql"
)

func TestApplyProgressAdvancesOnlyWithNewWork(t *testing.T) {
	var p ApplyProgress
	for i, step := range []struct {
		what          string
		executed      string
		work          mysql.ApplierWork
		processIsBusy bool
		advances      bool
	}{
		{"a commit", "0-1-1", mysql.ApplierWork{}, false, true},
		{"more rows", "0-1-1", mysql.ApplierWork{RowsModified: 9}, false, true},
		{"a lock wait on a busy server", "0-1-1", mysql.ApplierWork{RowsModified: 9}, true, false},
		{"a rollback", "0-1-1", mysql.ApplierWork{}, true, false},
		{"the retry", "0-1-1", mysql.ApplierWork{RowsModified: 9}, true, false},
		{"its commit", "0-1-2", mysql.ApplierWork{}, false, true},
		{"a smaller transaction", "0-1-2", mysql.ApplierWork{RowsModified: 1}, false, true},
		{"ALTER TABLE", "0-1-2", mysql.ApplierWork{RunsStatement: true}, true, true},
		{"ALTER TABLE on a hung disk", "0-1-2", mysql.ApplierWork{RunsStatement: true}, false, false},
	} {
		now := time.Unix(int64(i), 0)
		p.Update(step.executed, step.work, step.processIsBusy, now)
		if advanced := p.AdvancedAt.Equal(now); advanced != step.advances {
			t.Errorf("%s: advanced is %t", step.what, advanced)
		}
	}
}
