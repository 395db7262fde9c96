package preflight

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// oneAccountServer is a server for which only one account can log in to the new primary.
type oneAccountServer struct {
	mysqld.Server
	user, password string
	stored         mysql.SourceConfig
}

func (s oneAccountServer) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return s.stored, nil
}
func (oneAccountServer) OffersTLS(context.Context, mysql.SourceConfig) (bool, error) {
	return true, nil
}

func (s oneAccountServer) TryLogin(_ context.Context, c mysql.SourceConfig) error {
	if c.Host != "10.0.0.2" || c.Port != 3307 {
		return fmt.Errorf("%s:%d is not the primary", c.Host, c.Port)
	}
	if c.User != s.user || c.Password.Reveal() != s.password {
		return mysql.ErrLoginRefused
	}
	return nil
}

// lastSeenTLS describes a server that last replicated with these TLS settings.
type lastSeenTLS struct{ tls *model.SourceTLS }

func (h lastSeenTLS) LastSeen() (mysqld.LastSeen, error) { return mysqld.LastSeen{TLS: h.tls}, nil }

// afterFailover returns a cluster as db1 sees it, in which db2 is the primary and db4 is a replica.
func afterFailover() (*model.PeerState, state.View) {
	primary := &model.PeerState{Observation: state.Observation{Reachable: true, Address: "10.0.0.2:3307"}}
	primary.Report.Node = "db2"
	view := state.View{Self: "db1", Nodes: map[string]state.NodeView{"db1": {}, "db2": {Alive: true}, "db3": {Alive: true}, "db4": {Alive: true}}}
	follower := view.Nodes["db4"]
	follower.Channels = 1
	view.Nodes["db4"] = follower
	return primary, view
}

// TestNextSourceUsesFirstAcceptedAccount checks that the server's own account comes first, and that no password has to
// be configured if another replica has one.
func TestNextSourceUsesFirstAcceptedAccount(t *testing.T) {
	own := mysql.SourceConfig{Host: "10.0.0.1", Port: 3306, User: "old", Password: secret.New("1"), Delay: 60}
	primary, view := afterFailover()
	for name, c := range map[string]struct {
		replica        bool
		user, password string
		configured     bool
		fails          string
	}{
		"its own":                          {replica: true, user: "old", password: "1", configured: true},
		"that of mysql.replication":        {replica: true, user: "repl", password: "2", configured: true},
		"that of another replica":          {replica: true, user: "peer", password: "3", configured: true},
		"the same, for an old primary":     {user: "peer", password: "3"},
		"mysql.replication, for the same":  {user: "repl", password: "2", configured: true},
		"no known account works":           {user: "other", password: "4", configured: true, fails: "set mysql.replication"},
		"none, and nothing was configured": {user: "other", password: "4", fails: "set mysql.replication"},
	} {
		o := &Options{Instance: mysqld.Instance{Server: oneAccountServer{user: c.user, password: c.password, stored: own}, LastSeenReader: lastSeenTLS{}}, FetchAccount: func(_ context.Context, node string) (model.ReplicationAccount, error) {
			if node != "db4" && node != "db2" {
				t.Errorf("%s: %s was asked, which replicates from nobody", name, node)
			}
			return model.ReplicationAccount{User: "peer", Password: "3"}, nil
		}}
		if c.configured {
			o.User, o.Password = "repl", fixedPassword("2")
		}
		self := state.Observation{}
		if c.replica {
			self.Sources = make([]state.SourceStatus, 1)
		}
		got, err := o.NextSource(t.Context(), self, primary, view)
		if c.fails != "" {
			if err == nil || !strings.Contains(err.Error(), c.fails) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err != nil || got.User != c.user || got.Password.Reveal() != c.password || got.Host != "10.0.0.2" || (got.Delay == 60) != c.replica {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}

func TestFormerPrimaryGetsTheAccountFromTheNewPrimary(t *testing.T) {
	primary, view := afterFailover()
	delete(view.Nodes, "db4") // the only replica
	o := &Options{Instance: mysqld.Instance{Server: oneAccountServer{user: "repl", password: "1"}, LastSeenReader: lastSeenTLS{}},
		FetchAccount: func(context.Context, string) (model.ReplicationAccount, error) {
			return model.ReplicationAccount{User: "repl", Password: "1"}, nil
		}}
	if got, err := o.NextSource(t.Context(), state.Observation{}, primary, view); err != nil || got.User != "repl" {
		t.Errorf("got %+v, %v", got, err)
	}

	o.FetchAccount = func(context.Context, string) (model.ReplicationAccount, error) {
		return model.ReplicationAccount{}, context.DeadlineExceeded
	}
	if _, err := o.NextSource(t.Context(), state.Observation{}, primary, view); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a primary that does not answer gives %v", err)
	}
}

// scriptedLoginServer answers each test login with the error for its user, and counts the logins.
type scriptedLoginServer struct {
	oneAccountServer
	errs  map[string]error
	tries *int
}

func (s scriptedLoginServer) TryLogin(_ context.Context, c mysql.SourceConfig) error {
	*s.tries++
	return s.errs[c.User]
}

// TestUntestableAccountsAreLeftToMysqld applies unless one account is known to work. Repeated plans must not repeat
// those logins.
func TestUntestableAccountsAreLeftToMysqld(t *testing.T) {
	primary, view := afterFailover()
	untried, refused, away := mysql.ErrLoginUntested, mysql.ErrLoginRefused, context.DeadlineExceeded
	for name, c := range map[string]struct {
		own, configured, peer error
		want                  []string
	}{
		"none can be tried":  {untried, untried, untried, []string{"own", "repl", "peer"}},
		"one is refused":     {refused, untried, untried, []string{"repl", "peer"}},
		"one is accepted":    {untried, untried, nil, []string{"peer"}},
		"nothing answers":    {away, away, away, nil},
		"the others refused": {untried, refused, refused, []string{"own"}},
	} {
		tries := 0
		server := scriptedLoginServer{oneAccountServer{stored: mysql.SourceConfig{User: "own", Password: secret.New("1")}}, map[string]error{"own": c.own, "repl": c.configured, "peer": c.peer}, &tries}
		s := &Checker{Options: Options{Instance: mysqld.Instance{Server: server}, User: "repl", Password: fixedPassword("2"),
			FetchAccount: func(context.Context, string) (model.ReplicationAccount, error) {
				return model.ReplicationAccount{User: "peer", Password: "3"}, nil
			}}}
		for range 2 {
			tries = 0
			source, err := s.nextSource(t.Context(), state.Observation{Sources: make([]state.SourceStatus, 1)}, primary, view, nil, cachingLoginTester{s})
			var got []string
			if err == nil {
				got = []string{source.User}
			}
			for _, login := range source.FallbackLogins {
				got = append(got, login.User)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s: %v, want %v: %v", name, got, c.want, err)
			}
		}
		if again := slices.DeleteFunc([]error{c.own, c.configured, c.peer}, func(err error) bool { return errors.Is(err, untried) }); tries != len(again) {
			t.Errorf("%s: the second plan has tried %d logins, want %d", name, tries, len(again))
		}
	}
}

// TestFormerPrimaryKeepsStrongestTLS compares its own former settings, the other replicas' and the primary's. A missing
// file must not weaken them.
func TestFormerPrimaryKeepsStrongestTLS(t *testing.T) {
	primary, view := afterFailover()
	datadir := t.TempDir()
	for _, name := range []string{"ca.pem", "db1.pem", "rotated.pem"} {
		if err := os.WriteFile(filepath.Join(datadir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	encrypted := &model.SourceTLS{TLS: true}
	byPassword := &model.SourceTLS{TLS: true, TLSVerify: true}
	byCA := func(ca, cert string) *model.SourceTLS {
		return &model.SourceTLS{TLS: true, TLSVerify: true, TLSCA: ca, TLSCert: cert, TLSKey: cert, TLSVersion: "TLSv1.3"}
	}
	for name, c := range map[string]struct {
		flavor                   string
		version, primaryVersion  int
		own, peer, primary, want *model.SourceTLS
		silent                   error
		fails                    string
	}{
		"no node uses TLS":           {flavor: "mysql", version: 80400, primaryVersion: 80400, want: encrypted},
		"MariaDB that verifies":      {flavor: "mariadb", version: 110809, primaryVersion: 110405, want: byPassword},
		"primary too old to verify":  {flavor: "mariadb", version: 110809, primaryVersion: 101118, want: encrypted},
		"verification turned off":    {flavor: "mariadb", version: 110809, primaryVersion: 110809, peer: encrypted, want: encrypted},
		"TLS turned off":             {flavor: "mariadb", version: 110809, primaryVersion: 110809, peer: &model.SourceTLS{}, want: encrypted},
		"as the other replica":       {own: encrypted, peer: byCA("ca.pem", ""), want: byCA("ca.pem", "")},
		"as it did itself":           {own: byCA("ca.pem", "db1.pem"), peer: byCA("ca.pem", "db4.pem"), want: byCA("ca.pem", "db1.pem")},
		"as the primary did":         {primary: byCA("ca.pem", "db2.pem"), want: byCA("ca.pem", "")},
		"primary's CA was retired":   {peer: encrypted, primary: byCA("old.pem", ""), want: encrypted},
		"stronger than the others":   {own: byCA("ca.pem", ""), peer: encrypted, want: byCA("ca.pem", "")},
		"the CA was changed":         {own: byCA("rotated.pem", ""), peer: byCA("ca.pem", ""), want: byCA("ca.pem", "")},
		"not upgraded yet":           {flavor: "mariadb", version: 101118, primaryVersion: 110809, peer: byPassword, want: encrypted},
		"the replica is unreachable": {silent: context.DeadlineExceeded, fails: "TLS settings of the other replicas"},
		"its own CA is gone":         {own: byCA("old.pem", ""), peer: byCA("ca.pem", ""), want: byCA("ca.pem", "")},
		"their CA is not here":       {own: encrypted, peer: byCA("/nowhere/ca.pem", ""), fails: "/nowhere/ca.pem, which is missing"},
	} {
		o := &Options{Instance: mysqld.Instance{Server: oneAccountServer{user: "peer", password: "3"}, LastSeenReader: lastSeenTLS{c.own}}, User: "peer", Password: fixedPassword("3"),
			FetchAccount: func(_ context.Context, node string) (model.ReplicationAccount, error) {
				if node == "db4" && c.silent != nil {
					return model.ReplicationAccount{}, c.silent
				}
				return map[string]model.ReplicationAccount{"db2": {TLS: c.primary}, "db4": {User: "peer", Password: "3", TLS: c.peer}}[node], nil
			}}
		primary.Observation.Flavor, primary.Observation.VersionNumber = c.flavor, c.primaryVersion
		got, err := o.NextSource(t.Context(), state.Observation{Flavor: c.flavor, VersionNumber: c.version, Datadir: datadir}, primary, view)
		if c.want != nil && got.SourceTLS != *c.want || (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: %+v, %v", name, got.SourceTLS, err)
		}
	}
}
