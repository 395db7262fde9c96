package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/config/secret"
)

// rootPasswordSource returns either the MySQL root password or a function that prompts for it. If the parameter file is
// not empty, it reads the password from that file. Otherwise it returns the prompt, which is nil if stdin is not a
// terminal.
func rootPasswordSource(file string) (password secret.Secret, prompt func() (secret.Secret, error), err error) {
	if file != "" {
		password, err = readPasswordFile(os.Stderr, file)
		return password, nil, err
	}
	if stdinIsTerminal() {
		prompt = func() (secret.Secret, error) { return promptPassword("MySQL root password: ") }
	}
	return password, prompt, nil
}

// readReplicationLogin returns the replication account that the flags name, or the zero value if they name none.
func readReplicationLogin(flags installFlags) (login install.Login, err error) {
	if (flags.replicationUser == "") != (flags.replicationPasswordFile == "") {
		return login, &usageError{errors.New("--replication-user and --replication-password-file must be used together")}
	}
	if flags.replicationUser != "" {
		login.User = flags.replicationUser
		login.Password, err = readPasswordFile(os.Stderr, flags.replicationPasswordFile)
	}
	return login, err
}

// promptPassword reads a password from the terminal without echoing it.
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

// failoverPrompt returns a function that asks the operator whether to enable automatic failover. That function returns
// a value for the configuration key policy.failover. failoverPrompt returns nil if stdin is not a terminal.
func failoverPrompt() func() (string, error) {
	if !stdinIsTerminal() {
		return nil
	}

	return func() (string, error) {
		safeFprintf(sanitizeText(os.Stderr), failoverQuestion)
		enable, err := readYesNo(false)
		if err != nil {
			return "", err
		}
		if enable {
			return config.FailoverAuto, nil
		}
		return config.FailoverNever, nil
	}
}

// confirm asks the operator a yes-or-no question, and reports whether to go ahead. An empty answer means no. If stdin
// is not a terminal, confirm returns true without asking.
func confirm(question string) (bool, error) {
	if !stdinIsTerminal() {
		return true, nil
	}

	safeFprintf(sanitizeText(os.Stderr), "%s [y/N] ", question)
	return readYesNo(false)
}

// readYesNo reads a line from stdin, and reports whether it is "y" or "yes". An empty line gives defaultAnswer.
func readYesNo(defaultAnswer bool) (bool, error) {
	line, err := bufio.NewReader(os.Stdin).ReadString('\n')
	if err != nil {
		return false, fmt.Errorf("read the answer: %w", err)
	}

	answer := strings.ToLower(strings.TrimSpace(line))
	if answer == "" {
		return defaultAnswer, nil
	}
	return answer == "y" || answer == "yes", nil
}

func stdinIsTerminal() bool { return term.IsTerminal(int(os.Stdin.Fd())) }

// checkFailoverFlag returns a usage error unless the value of --failover is empty, "auto" or "never".
func checkFailoverFlag(value string) error {
	if value == "" || value == config.FailoverAuto || value == config.FailoverNever {
		return nil
	}
	return &usageError{fmt.Errorf("--failover %s: use %s or %s", value, config.FailoverAuto, config.FailoverNever)}
}

// readPasswordFile returns the password in the file at path. It writes a warning to warnings if the file has characters
// that are probably not meant to be part of the password.
func readPasswordFile(warnings io.Writer, path string) (secret.Secret, error) {
	if stray := secret.StrayCharacters(path); stray != "" {
		safeFprintf(warnings, "warning: %s. Fix: %s\n", stray, secret.StrayFix)
	}
	return secret.FromFile(path)
}
