package preflight

import (
	"context"
	"errors"
	"net"
	"testing"

	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

func TestLoginIsRefusedOnlyIfNoAccountCanWork(t *testing.T) {
	next, view := afterFailover()
	refused, nobody := mysql.ErrLoginRefused, &net.OpError{Op: "dial", Err: errors.New("no route")}
	for name, c := range map[string]struct {
		stored    string // its own password, as far as it can be read
		own, peer error
		want      model.LoginOutcome
		user      string
	}{
		"its own":                        {"1", nil, refused, model.LoginOK, "own"},
		"another replica's":              {"1", refused, nil, model.LoginOK, "peer"},
		"none":                           {"1", refused, refused, model.LoginRefused, "own"},
		"one is left to the server":      {"1", refused, mysql.ErrLoginUntested, model.LoginUntested, "peer"},
		"server is unreachable":          {"1", nobody, nobody, model.LoginUnreachable, "own"},
		"a password that cannot be read": {"", refused, refused, model.LoginUntested, ""},
	} {
		server := scriptedLoginServer{oneAccountServer{stored: mysql.SourceConfig{User: "own", Password: secret.New(c.stored)}}, map[string]error{"own": c.own, "peer": c.peer}, new(int)}
		o := &Options{Instance: mysqld.Instance{Server: server}, FetchAccount: func(context.Context, string) (model.ReplicationAccount, error) {
			return model.ReplicationAccount{User: "peer", Password: c.stored}, nil
		}}
		got := o.testReplicationLogin(t.Context(), state.Observation{Sources: make([]state.SourceStatus, 1)}, next, view, o.Server)
		if got.Outcome != c.want || got.User != c.user || (got.Reason == "") != (c.want == model.LoginOK) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
