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

// clientFiles are the client option files in which an administrator, or Debian's packages, may have stored a password.
var clientFiles = []string{"/root/.my.cnf", "/etc/mysql/debian.cnf"}

// Connect logs in to mysqld as an administrator and inspects it. If a password is given, it tries only root with that
// password. Otherwise it tries root without a password, which usually works on the socket, then the logins in the
// client option files, and finally root with the password from prompt, which may be nil.
func Connect(ctx context.Context, p Process, password secret.Secret, prompt func() (secret.Secret, error)) (*Server, error) {
	if !password.IsZero() {
		s, err := InspectServer(ctx, p, Login{User: "root", Password: password})
		if IsDenied(err) {
			err = p.explainDenial(ctx, err)
		}
		return s, err
	}

	logins := []Login{{User: "root"}}
	for _, path := range clientFiles {
		if options, err := mysql.ReadClientOptions(path); err == nil && !options.Password.IsZero() {
			logins = append(logins, Login{User: cmp.Or(options.User, "root"), Password: options.Password})
		}
	}

	var refusals []error
	for _, login := range logins {
		s, err := InspectServer(ctx, p, login)
		if !IsDenied(err) {
			return s, err
		}
		refusals = append(refusals, err)
	}
	if prompt == nil {
		// Report the refusal of the first login from a client option file, because the operator has provided that
		// password. Without such a login, report the refusal of root without a password.
		return nil, p.explainDenial(ctx, refusals[min(1, len(refusals)-1)])
	}

	entered, err := prompt()
	if err != nil {
		return nil, err
	}
	return Connect(ctx, p, entered, nil)
}

// IsDenied reports whether mysqld has refused a login of [Connect].
func IsDenied(err error) bool {
	refusal, ok := errors.AsType[*LoginError](err)
	return ok && refusal.Failure == state.FailureDenied
}

// explainDenial extends the error of a refused login with advice on how to provide root's password.
func (p Process) explainDenial(ctx context.Context, denial error) error {
	const provide = "put root's password in the [client] section of /root/.my.cnf, with mode 0600, or pass --root-password-file FILE to `resilver install`"
	log := p.temporaryPasswordLogPath(ctx)
	if log == "" {
		return fmt.Errorf("%w. Fix: %s", denial, provide)
	}

	return fmt.Errorf("%w. The server's package has generated a temporary root password, which allows nothing but its own change. "+
		"Fix: unless you have changed it, look it up with `sudo grep 'temporary password' %s`, "+
		"and run `mysql -uroot -p --connect-expired-password -e \"ALTER USER USER() IDENTIFIED BY 'NEW'\"`. Then %s", denial, quote.Shell(log), provide)
}

// temporaryPasswordLogPath returns the path of mysqld's error log if `mysqld --initialize` has written a temporary root
// password to it. Otherwise it returns "".
func (p Process) temporaryPasswordLogPath(ctx context.Context) string {
	const temporaryPasswordCode = "[MY-010454]"
	options, _ := sandbox.ReadOptionFiles(ctx, p.commandLine()) // after an error, log_error may stay unknown
	path := sandbox.ParseOptions(slices.Concat(options, p.Program.Args))["log_error"]
	if !strings.Contains(readLog(path, 0), temporaryPasswordCode) {
		return ""
	}
	return path
}

// LoginOptional reports whether the installation can proceed without an administrator's login to mysqld. That requires
// an installation file (opts.Bundle), no flag that asks for a change inside mysqld, and a sidecar that has logged in to
// this server before. The purpose is that certificates can still be renewed after a clone has changed root's password.
func (opts Options) LoginOptional() bool {
	needsServer := opts.Bundle == nil || opts.NewReplicationPassword || opts.Provision || opts.ReplicationLogin.User != ""
	stateDir, _, err := config.LoadStateDir(opts.Root + bundle.ConfigDir + bundle.ConfigFile)
	if needsServer || err != nil {
		return false
	}

	seen, err := mysqld.LoadLastSeen(opts.Root + stateDir)
	return err == nil && seen.Datadir != ""
}

// checkMissingLogin decides whether the installation can continue although root could not log in to mysqld. It returns
// the login error if the node's address or the virtual IP changes, because those changes need a login. Otherwise it
// adds a note on what the installation skips. It does nothing if there was no login error.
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
