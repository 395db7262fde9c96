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

// optionFileHost is a host with fixed option files.
type optionFileHost struct {
	mysqld.Host
	options []string
}

func (f optionFileHost) OptionFiles(context.Context, sandbox.CommandLine) ([]string, error) {
	return f.options, nil
}

// TestOptionFilesDecideAfterSetGlobalReadOnly covers the state after a switchover, when the server no longer knows the
// value from its option files.
func TestOptionFilesDecideAfterSetGlobalReadOnly(t *testing.T) {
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
		s := &Checker{Options: Options{Instance: mysqld.Instance{Machine: optionFileHost{options: c.options}}}}
		g := factCollector{checker: s, ctx: t.Context(), lastSeen: &mysqld.LastSeen{StartsWritableReason: hidden, CommandLine: service.CommandLine{Prefix: []string{"/usr/sbin/mariadbd"}, Args: c.args}}}
		g.area.Live.Path = "/var/lib/mysql"
		g.checkStartsReadOnly()
		if closed := g.facts.StartsReadOnly.UnknownReason() == "" && g.facts.StartsReadOnly.Problem == ""; closed != c.closed {
			t.Errorf("%s: %+v", name, g.facts.StartsReadOnly)
		}
		// This also holds if the staging-place guard refuses the datadir.
		g.area.Live.Path, g.facts.Self.Datadir = "", t.TempDir()
		if err := os.Mkdir(filepath.Join(g.facts.Self.Datadir, "mysql"), 0o700); err != nil {
			t.Fatal(err)
		}
		g.checkStartsReadOnly()
		if closed := g.facts.StartsReadOnly.Problem == ""; closed != c.closed {
			t.Errorf("%s, in a place that does not fit: %+v", name, g.facts.StartsReadOnly)
		}
	}
}

// fakeService is a service manager that may be able to start mysqld read-only.
type fakeService struct {
	service.Service
	startsReadOnly bool
	err            error
}

func (m fakeService) Status(context.Context) (service.Status, error) {
	return service.Status{SupportsReadOnlyStart: m.startsReadOnly}, m.err
}

// TestServiceManagerCanStartMariaDBReadOnly checks that a former primary's option file blocks a rebuild only if the
// service manager is not known to start it read-only.
func TestServiceManagerCanStartMariaDBReadOnly(t *testing.T) {
	for name, c := range map[string]struct {
		manager fakeService
		flavor  string
		closed  bool
	}{
		"can start read-only":    {fakeService{startsReadOnly: true}, "mariadb", true},
		"cannot start read-only": {fakeService{}, "mariadb", false},
		"it does not answer":     {fakeService{startsReadOnly: true, err: service.ErrUnreachable}, "mariadb", false},
		"not enough for MySQL":   {fakeService{startsReadOnly: true}, "mysql", false},
	} {
		s := &Checker{Options: Options{Instance: mysqld.Instance{Service: c.manager, Machine: optionFileHost{options: []string{"--read_only=OFF"}}}}}
		g := factCollector{checker: s, ctx: t.Context(), lastSeen: &mysqld.LastSeen{StartsWritableReason: "no option file says so", CommandLine: service.CommandLine{Prefix: []string{"/usr/sbin/mariadbd"}}}}
		g.area.Live.Path, g.facts.Self.Flavor = "/var/lib/mysql", c.flavor
		if g.checkStartsReadOnly(); g.facts.StartsReadOnly.UnknownReason() != "" || (g.facts.StartsReadOnly.Problem == "") != c.closed {
			t.Errorf("%s: %+v", name, g.facts.StartsReadOnly)
		}
	}
}
