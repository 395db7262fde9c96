package mysql

import (
	"context"
	"errors"
)

func (mariaDB) openness(ctx context.Context, ss *session) (AccessState, error) {
	r, err := ss.one(ctx, "read read_only", "SELECT @@GLOBAL.read_only AS read_only")
	if err != nil {
		return AccessState{}, err
	}
	return AccessState{ReadOnly: r.readOnly("read_only"), SuperReadOnly: r.readOnly("read_only")}, r.err()
}

// shut turns read_only on and ends the sessions of clients: there is no
// offline_mode to do either. A value that is there already is not set again,
// because the server would no longer know that its option file says so.
func (d mariaDB) shut(ctx context.Context, ss *session, before AccessState) error {
	if !before.ReadOnly {
		if err := ss.exec(ctx, closeLimit, "set read_only", "SET GLOBAL read_only = ON"); err != nil {
			return err
		}
	}
	if err := d.stillReadOnly(ctx, ss); err != nil {
		return err
	}
	// Accounts that bypass read_only can still have commits waiting for an ACK.
	if err := ss.commitsFlow(ctx); err != nil {
		return err
	}
	return ss.endClients(ctx)
}

func (mariaDB) shuts(now AccessState) bool { return now.ReadOnly }

func (mariaDB) reopening(before AccessState) []statement {
	if before.ReadOnly {
		return nil
	}
	return []statement{{what: "restore read_only", text: "SET GLOBAL read_only = OFF"}}
}

func (mariaDB) startsReadOnly(ctx context.Context, ss *session) (string, error) {
	p, err := ss.protection(ctx)
	if err != nil || p.ByOptionFile() {
		return "", err
	}
	return "no option file sets read_only=ON; add that line under [mariadbd]", nil
}

// persistClosed has nowhere to write to.
func (mariaDB) persistClosed(context.Context, *session, func(Persisted) error) (Persisted, error) {
	return Persisted{}, nil
}

func (d mariaDB) openForClients(ctx context.Context, ss *session, before Persisted, _ bool) error {
	if len(before) > 0 {
		return errors.New("bring mysqld online: cannot restore persisted variables on MariaDB")
	}
	return d.stillReadOnly(ctx, ss)
}

// stillReadOnly is an error where the server was made writable.
func (mariaDB) stillReadOnly(ctx context.Context, ss *session) error {
	now, err := ss.openness(ctx)
	if err == nil && !now.ReadOnly {
		err = errors.New("read_only is off: the server was made writable")
	}
	return err
}
