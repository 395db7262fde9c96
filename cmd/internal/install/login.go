package install

import (
	"context"
	"errors"
	"os"
	"strings"

	"resilver/config/secret"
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
		return Read(ctx, p, Login{User: "root", Password: given})
	}
	logins := []Login{{User: "root"}}
	for _, file := range clientFiles {
		if l, ok := readLogin(file); ok {
			logins = append(logins, l)
		}
	}
	var last error
	for _, login := range logins {
		s, err := Read(ctx, p, login)
		var no *LoginError
		if !errors.As(err, &no) || no.Failure != state.FailureDenied {
			return s, err
		}
		last = err
	}
	if ask == nil {
		return nil, errors.Join(last, errors.New("put the MySQL root password in a file with mode 0600 and pass --root-password-file FILE to `resilver install`, or put it in the [client] section of /root/.my.cnf"))
	}
	password, err := ask()
	if err != nil {
		return nil, err
	}
	return Read(ctx, p, Login{User: "root", Password: password})
}

// readLogin reads user and password of the section [client].
func readLogin(file string) (Login, bool) {
	text, err := os.ReadFile(file)
	if err != nil {
		return Login{}, false
	}
	l, section := Login{User: "root"}, ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			section = line
		}
		name, value, _ := strings.Cut(line, "=")
		value = strings.Trim(strings.TrimSpace(value), `"'`)
		switch name = strings.TrimSpace(name); {
		case section != "[client]":
		case name == "user":
			l.User = value
		case name == "password":
			l.Password = secret.New(value)
		}
	}
	return l, !l.Password.IsZero()
}
