package cli

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/term"

	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/config/secret"
)

// rootPasswordSource is that of the server's root, from a file or from the operator at the
// terminal; a nil ask means that nobody is there.
func rootPasswordSource(file string) (given secret.Secret, ask func() (secret.Secret, error), err error) {
	if file != "" {
		given, err = readPasswordFile(os.Stderr, file)
		return given, nil, err
	}
	if term.IsTerminal(int(os.Stdin.Fd())) {
		ask = func() (secret.Secret, error) { return promptPassword("MySQL root password: ") }
	}
	return given, ask, nil
}

// readReplicationLogin is the account for replicating, where the operator names one.
func readReplicationLogin(f installFlags) (given install.Login, err error) {
	if (f.replicationUser == "") != (f.replicationPasswordFile == "") {
		return given, &usageError{errors.New("--replication-user and --replication-password-file must be used together")}
	}
	if f.replicationUser != "" {
		given.User = f.replicationUser
		given.Password, err = readPasswordFile(os.Stderr, f.replicationPasswordFile)
	}
	return given, err
}

// promptPassword is a password that an operator types at the terminal.
func promptPassword(prompt string) (secret.Secret, error) {
	safeFprintf(sanitizeText(os.Stderr), "%s", prompt)
	text, err := term.ReadPassword(int(os.Stdin.Fd()))
	safeFprintf(sanitizeText(os.Stderr), "\n")
	if err == nil && len(text) == 0 {
		err = errors.New("no password was given")
	}
	return secret.New(string(text)), err
}

const failoverQuestion = `Automatic failover (policy.failover: auto) promotes a replica when the primary fails.
It also stops writes if the primary loses quorum: resilver sets it read-only, or kills mysqld.
To make it lossless, "resilver setup" also enables semi-sync and sync_binlog=1, which slow commits.
It takes effect after "resilver mode heal". Answer no if another tool handles failover.
Enable automatic failover? [y/N] `

// failoverPrompt asks for policy.failover; nil means that nobody is there to be asked.
func failoverPrompt() func() (string, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil
	}
	return func() (string, error) {
		safeFprintf(sanitizeText(os.Stderr), failoverQuestion)
		line, err := bufio.NewReader(os.Stdin).ReadString('\n')
		if err != nil {
			return "", fmt.Errorf("read the answer: %w", err)
		}
		if slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line))) {
			return config.FailoverAuto, nil
		}
		return config.FailoverNever, nil
	}
}

// confirm asks a question whose default answer is no. It returns true if there is no terminal to ask at.
func confirm(question string) (bool, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return true, nil
	}

	safeFprintf(sanitizeText(os.Stderr), "%s [y/N] ", question)
	line, err := bufio.NewReader(os.Stdin).ReadString('\n')
	if err != nil {
		return false, fmt.Errorf("read the answer: %w", err)
	}
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line))), nil
}

func checkFailover(given string) error {
	if given == "" || given == config.FailoverAuto || given == config.FailoverNever {
		return nil
	}
	return &usageError{fmt.Errorf("--failover %s: use %s or %s", given, config.FailoverAuto, config.FailoverNever)}
}
