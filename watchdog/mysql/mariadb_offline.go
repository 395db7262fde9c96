package mysql

import (
	"context"
	"errors"
)

// accessVariables reads read_only. MariaDB has no super_read_only, so the result has the same value for both.
func (mariaDB) accessVariables(ctx context.Context, ss *session) (AccessState, error) {
	r, err := ss.queryRow(ctx, "read read_only", "SELECT @@GLOBAL.read_only AS read_only")
	if err != nil {
		return AccessState{}, err
	}
	return AccessState{ReadOnly: r.readOnly("read_only"), SuperReadOnly: r.readOnly("read_only")}, r.err()
}

// setOffline turns on read_only and disconnects clients, because MariaDB has no offline_mode. If read_only is already
// on, it is not set again. Setting it would make the server report a statement, and no longer the option file, as the
// value's origin.
func (d mariaDB) setOffline(ctx context.Context, ss *session, before AccessState) error {
	if !before.ReadOnly {
		if err := ss.exec(ctx, changeTimeout, "set read_only", "SET GLOBAL read_only = ON"); err != nil {
			return err
		}
	}
	if err := d.checkReadOnly(ctx, ss); err != nil {
		return err
	}
	// Accounts that bypass read_only can still have commits waiting for an ACK.
	if err := ss.checkCommitsNotStalled(ctx); err != nil {
		return err
	}
	return ss.disconnectClients(ctx)
}

// isOffline reports whether read_only is on, which is all that MariaDB has in place of offline_mode.
func (mariaDB) isOffline(access AccessState) bool { return access.ReadOnly }

// restoreAccessStatements returns the statement that turns read_only off again, or none if read_only was already on
// before the server was taken offline.
func (mariaDB) restoreAccessStatements(before AccessState) []statement {
	if before.ReadOnly {
		return nil
	}
	return []statement{{what: "restore read_only", text: "SET GLOBAL read_only = OFF"}}
}

// whyNotReadOnlyAtStart returns "" if an option file makes the server start read-only, and otherwise a message that
// tells the operator which line to add.
func (mariaDB) whyNotReadOnlyAtStart(ctx context.Context, ss *session) (string, error) {
	setting, err := ss.readOnlySetting(ctx)
	if err != nil || setting.ByOptionFile() {
		return "", err
	}
	return "no option file sets read_only=ON; add that line under [mariadbd]", nil
}

// persistOffline does nothing, because MariaDB has no persisted variables.
func (mariaDB) persistOffline(context.Context, *session, func(Persisted) error) (Persisted, error) {
	return Persisted{}, nil
}

// bringOnline changes nothing on MariaDB, and only checks that the server is still read-only. MariaDB has no
// offline_mode to turn off, and no persisted variables (SET PERSIST) to restore. It is therefore an error if the
// parameter before lists any such variables.
func (d mariaDB) bringOnline(ctx context.Context, ss *session, before Persisted, _ bool) error {
	if len(before) > 0 {
		return errors.New("bring mysqld online: cannot restore persisted variables on MariaDB")
	}
	return d.checkReadOnly(ctx, ss)
}

// checkReadOnly returns an error if the server has been made writable.
func (mariaDB) checkReadOnly(ctx context.Context, ss *session) error {
	now, err := ss.accessState(ctx)
	if err == nil && !now.ReadOnly {
		err = errors.New("read_only is off: the server was made writable")
	}
	return err
}
