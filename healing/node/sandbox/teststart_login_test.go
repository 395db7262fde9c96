package sandbox

import (
	"errors"
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
)

// hostPassword has no special character, like those that the packages generate. Password validation rejects it.
const hostPassword = "Zq7hostXw2Lk9Tb4"

// maintenanceCase is a clone of one engine.
type maintenanceCase struct {
	options           TestStartOptions
	root              string
	installValidation string
	executed          string // the query for its GTIDs
}

func onBothEngines(t *testing.T, test func(*testing.T, maintenanceCase)) {
	t.Run("mysql", func(t *testing.T) {
		o, _ := stageMySQLClone(t)
		o.ReportedGTIDs = uuidA + ":1-4"
		test(t, maintenanceCase{o, "root", "INSTALL COMPONENT 'file://component_validate_password'", "SELECT @@GLOBAL.gtid_executed"})
	})
	t.Run("mariadb", func(t *testing.T) {
		o, _ := stageMariaDBClone(t)
		o.ReportedGTIDs, o.DonorExecuted = "0-1-1", "0-1-1"
		test(t, maintenanceCase{o, whoami(t), "INSTALL SONAME 'simple_password_check'", "SELECT @@GLOBAL.gtid_binlog_state"})
	})
}

func (c maintenanceCase) testStart(t *testing.T) TestStartResult {
	t.Helper()
	o := c.options
	o.Maintenance = mysql.MaintenanceLogin{Password: secret.New(hostPassword)}
	result, err := TestStart(t.Context(), o)
	check(t, err)
	return result
}

func TestDroppedMaintenanceAccountStaysDropped(t *testing.T) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) {
		if err := c.testStart(t).MaintenanceErr; !errors.Is(err, mysql.ErrDenied) {
			t.Errorf("the login: %v, want a denial", err)
		}
	})
}
