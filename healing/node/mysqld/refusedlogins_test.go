package mysqld

import (
	"context"
	"errors"
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

type refusingSource struct {
	LoginTester
	logins int
}

func (r *refusingSource) TryLogin(context.Context, mysql.SourceConfig) error {
	r.logins++
	return mysql.ErrLoginRefused
}

func TestRefusedLoginIsRepeatedOnlyAfterAChange(t *testing.T) {
	var source mysql.SourceConfig
	var version model.AccountVersion
	known := model.AccountVersion{Run: state.Run{RunID: "first"}, Digest: "a"}
	server := &refusingSource{}
	isPrimary := false
	logins := RefusedLogins{
		Tester:    server,
		Version:   func(context.Context, string, string) model.AccountVersion { return version },
		IsPrimary: func(string) bool { return isPrimary },
	}

	for _, step := range []struct {
		what   string
		change func()
		logins int
	}{
		{"the first attempt", func() {}, 1},
		{"the first answer of the server's sidecar", func() { version = known }, 1},
		{"no answer", func() { version = model.AccountVersion{} }, 0},
		{"the same answer as before", func() { version = known }, 0},
		{"a setting that has no effect on a login", func() { source.Delay = 60 }, 0},
		{"another password", func() { source.Password = secret.New("new") }, 1},
		{"another server", func() { source.Host = "db3" }, 2},
		{"a change of the account", func() { version.Digest = "b" }, 1},
		{"a restart of the server", func() { version.RunID = "second" }, 1},
		{"the server's promotion", func() { isPrimary = true }, 1},
		{"an operator's command", logins.Forget, 2},
	} {
		server.logins = 0
		step.change()
		for range 5 {
			if err := logins.TryLogin(t.Context(), source); !errors.Is(err, mysql.ErrLoginRefused) {
				t.Fatalf("after %s, the error is %v", step.what, err)
			}
		}
		if server.logins != step.logins {
			t.Errorf("%d logins after %s, want %d", server.logins, step.what, step.logins)
		}
	}
}
