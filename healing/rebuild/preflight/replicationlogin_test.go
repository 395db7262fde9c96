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

// TestTryToFollow: it is a refusal only where no account is left that might be let in.
func TestTryToFollow(t *testing.T) {
	next, view := afterFailover()
	refused, nobody := mysql.ErrRefused, &net.OpError{Op: "dial", Err: errors.New("no route")}
	for name, c := range map[string]struct {
		stored    string // its own password, as far as it can be read
		own, peer error
		want      model.LoginOutcome
		user      string
	}{
		"its own":                        {"1", nil, refused, model.LoginIn, "own"},
		"another replica's":              {"1", refused, nil, model.LoginIn, "peer"},
		"none":                           {"1", refused, refused, model.LoginRefused, "own"},
		"one is left to the server":      {"1", refused, mysql.ErrUntried, model.LoginUntried, "peer"},
		"nobody is there":                {"1", nobody, nobody, model.LoginUnreached, "own"},
		"a password that cannot be read": {"", refused, refused, model.LoginUntried, ""},
	} {
		server := answersSo{letsIn{has: mysql.SourceConfig{User: "own", Password: secret.New(c.stored)}}, map[string]error{"own": c.own, "peer": c.peer}, new(int)}
		o := &Options{Instance: mysqld.Instance{Server: server}, Account: func(context.Context, string) (model.Account, error) {
			return model.Account{User: "peer", Password: c.stored}, nil
		}}
		got := o.tryToFollow(t.Context(), state.Observation{Sources: make([]state.SourceStatus, 1)}, next, view)
		if got.Outcome != c.want || got.User != c.user || (got.Why == "") != (c.want == model.LoginIn) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
