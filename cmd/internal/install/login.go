package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// clientFiles are option files of clients that an administrator may have left a
// password in, and where Debian's packages have theirs.
var clientFiles = []string{"/root/.my.cnf", "/etc/mysql/debian.cnf"}

// Connect reads the server as an administrator: with the password that was given,
// else as root, who mostly needs none on the socket, then with what the clients'
// option files say, then with a password that ask returns; a nil ask asks nobody.
func Connect(ctx context.Context, p Process, given secret.Secret, ask func() (secret.Secret, error)) (*Server, error) {
	if !given.IsZero() {
		s, err := Read(ctx, p, Login{User: "root", Password: given})
		if IsDenied(err) {
			err = p.explainDenial(ctx, err)
		}
		return s, err
	}
	logins := []Login{{User: "root"}}
	for _, file := range clientFiles {
		if options, err := mysql.ReadClientOptions(file); err == nil && !options.Password.IsZero() {
			logins = append(logins, Login{User: cmp.Or(options.User, "root"), Password: options.Password})
		}
	}
	var refusals []error
	for _, login := range logins {
		s, err := Read(ctx, p, login)
		if !IsDenied(err) {
			return s, err
		}
		refusals = append(refusals, err)
	}
	if ask == nil {
		// The second login, if any, is the one that the operator has provided.
		return nil, p.explainDenial(ctx, refusals[min(1, len(refusals)-1)])
	}

	password, err := ask()
	if err != nil {
		return nil, err
	}
	return Connect(ctx, p, password, nil)
}

// IsDenied reports whether mysqld has refused a login of [Connect].
func IsDenied(err error) bool {
	refusal, ok := errors.AsType[*LoginError](err)
	return ok && refusal.Failure == state.FailureDenied
}

// explainDenial adds the fix to a refused login.
func (p Process) explainDenial(ctx context.Context, denial error) error {
	const provide = "put root's password in the [client] section of /root/.my.cnf, with mode 0600, or pass --root-password-file FILE to `resilver install`"
	log := p.logWithTemporaryPassword(ctx)
	if log == "" {
		return fmt.Errorf("%w. Fix: %s", denial, provide)
	}

	return fmt.Errorf("%w. The server's package has generated a temporary root password, which allows nothing but its own change. "+
		"Fix: unless you have changed it, look it up with `sudo grep 'temporary password' %s`, "+
		"and run `mysql -uroot -p --connect-expired-password -e \"ALTER USER USER() IDENTIFIED BY 'NEW'\"`. Then %s", denial, quote.Shell(log), provide)
}

// logWithTemporaryPassword returns the error log if `mysqld --initialize` has written a password to it, or else "".
func (p Process) logWithTemporaryPassword(ctx context.Context) string {
	const temporaryPasswordCode = "[MY-010454]"
	options, _ := sandbox.OptionFiles(ctx, p.commandLine()) // without them, the fix is only less specific
	path := sandbox.ParseOptions(slices.Concat(options, p.Program.Args))["log_error"]
	if !strings.Contains(readLog(path, 0), temporaryPasswordCode) {
		return ""
	}
	return path
}

// LoginOptional reports whether the bundle can be installed without a login to mysqld. That holds once the sidecar
// has logged in, so that certificates can be renewed after a clone has changed root's password.
func (o Options) LoginOptional() bool {
	needsServer := o.Bundle == nil || o.NewReplicationPassword || o.Provision || o.ReplicateAs.User != ""
	stateDir, _, err := config.LoadStateDir(o.Root + bundle.ConfigDir + bundle.ConfigFile)
	if needsServer || err != nil {
		return false
	}

	seen, err := mysqld.LoadLastSeen(o.Root + stateDir)
	return err == nil && seen.Datadir != ""
}

// checkMissingLogin says what an installation without a login leaves out. A new address or virtual IP needs one.
func (p *planner) checkMissingLogin(context.Context) error {
	if p.LoginErr == nil {
		return nil
	}
	if p.formerAdvertise != "" || slices.Contains(p.editedKeys, virtualIPKey) {
		return p.LoginErr
	}

	p.Notes = append(p.Notes, "root cannot log in, so mysqld was not restarted, and its options and accounts were not checked. "+
		"Certificates do not need that; otherwise run `sudo resilver install` on "+p.Node+", which asks for the password")
	return nil
}
