package preflight

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// files are what option files say to the next start.
type files struct {
	mysqld.Host
	options []string
}

func (f files) OptionFiles(context.Context, sandbox.CommandLine) ([]string, error) {
	return f.options, nil
}

// TestFilesCloseWhatAStatementHas: after a planned switch read_only was set by a
// statement, and the server no longer knows what its option files say.
func TestFilesCloseWhatAStatementHas(t *testing.T) {
	const hidden = "no option file says read_only=ON"
	for name, c := range map[string]struct {
		options, args []string
		closed        bool
	}{
		"the file says so":      {[]string{"--read_only=ON"}, nil, true},
		"it says nothing":       {[]string{"--port=3306"}, nil, false},
		"it says the opposite":  {[]string{"--read_only=OFF"}, nil, false},
		"the command line does": {nil, []string{"--read-only"}, true},
		"the file is not read":  {[]string{"--read_only=ON"}, []string{"--no-defaults"}, false},
	} {
		s := &Checker{Options: Options{Instance: mysqld.Instance{Machine: files{options: c.options}}}}
		g := factCollector{s: s, ctx: t.Context(), last: &mysqld.LastSeen{StartsWritableReason: hidden, CommandLine: service.CommandLine{Prefix: []string{"/usr/sbin/mariadbd"}, Args: c.args}}}
		g.at.Live.Path = "/var/lib/mysql"
		g.closed()
		if closed := g.f.StartsReadOnly.UnknownReason() == "" && g.f.StartsReadOnly.Problem == ""; closed != c.closed {
			t.Errorf("%s: %+v", name, g.f.StartsReadOnly)
		}
		// Also where guard staging-place refuses the datadir.
		g.at.Live.Path, g.f.Self.Datadir = "", t.TempDir()
		if err := os.Mkdir(filepath.Join(g.f.Self.Datadir, "mysql"), 0o700); err != nil {
			t.Fatal(err)
		}
		g.closed()
		if closed := g.f.StartsReadOnly.Problem == ""; closed != c.closed {
			t.Errorf("%s, in a place that does not fit: %+v", name, g.f.StartsReadOnly)
		}
	}
}

// manager starts mysqld closed where it is told to, or cannot.
type manager struct {
	service.Service
	closes bool
	err    error
}

func (m manager) Status(context.Context) (service.Status, error) {
	return service.Status{SupportsReadOnlyStart: m.closes}, m.err
}

// TestManagerClosesMariaDB: the option file of a former primary refuses a copy only where its
// manager is not known to start it closed.
func TestManagerClosesMariaDB(t *testing.T) {
	for name, c := range map[string]struct {
		manager manager
		flavor  string
		closed  bool
	}{
		"it does":                   {manager{closes: true}, "mariadb", true},
		"it cannot":                 {manager{}, "mariadb", false},
		"it does not answer":        {manager{closes: true, err: service.ErrUnreachable}, "mariadb", false},
		"too little to close MySQL": {manager{closes: true}, "mysql", false},
	} {
		s := &Checker{Options: Options{Instance: mysqld.Instance{Service: c.manager, Machine: files{options: []string{"--read_only=OFF"}}}}}
		g := factCollector{s: s, ctx: t.Context(), last: &mysqld.LastSeen{StartsWritableReason: "no option file says so", CommandLine: service.CommandLine{Prefix: []string{"/usr/sbin/mariadbd"}}}}
		g.at.Live.Path, g.f.Self.Flavor = "/var/lib/mysql", c.flavor
		if g.closed(); g.f.StartsReadOnly.UnknownReason() != "" || (g.f.StartsReadOnly.Problem == "") != c.closed {
			t.Errorf("%s: %+v", name, g.f.StartsReadOnly)
		}
	}
}
