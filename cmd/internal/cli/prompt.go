package cli

import (
	"errors"
	"os"

	"golang.org/x/term"

	"resilver/cmd/internal/install"
	"resilver/config/secret"
)

// rootPassword is that of the server's root, from a file or from the operator at the
// terminal; a nil ask means that nobody is there.
func rootPassword(file string) (given secret.Secret, ask func() (secret.Secret, error), err error) {
	if file != "" {
		given, err = secret.FromFile(file)
		return given, nil, err
	}
	if term.IsTerminal(int(os.Stdin.Fd())) {
		ask = func() (secret.Secret, error) { return typed("password of the server's root: ") }
	}
	return given, ask, nil
}

// replicateAs is the account for replicating, where the operator names one.
func replicateAs(f installFlags) (given install.Login, err error) {
	if (f.replicationUser == "") != (f.replicationFile == "") {
		return given, &usageError{errors.New("--replication-user and --replication-password-file belong together")}
	}
	if f.replicationUser != "" {
		given.User = f.replicationUser
		given.Password, err = secret.FromFile(f.replicationFile)
	}
	return given, err
}

// typed is a password that an operator types at the terminal.
func typed(prompt string) (secret.Secret, error) {
	say(onTerminal(os.Stderr), "%s", prompt)
	text, err := term.ReadPassword(int(os.Stdin.Fd()))
	say(onTerminal(os.Stderr), "\n")
	if err == nil && len(text) == 0 {
		err = errors.New("no password was given")
	}
	return secret.New(string(text)), err
}
