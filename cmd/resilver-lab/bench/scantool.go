package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"

	"resilver/cmd/resilver-lab/lab"
)

// checksumProgram is what all rows are compared by where there is no resilver. Debian's release
// of it is for MariaDB alone: MySQL 9 lacks statements that it needs.
const checksumProgram = "pt-table-checksum"

// mayChecksum says what to install where the program is missing.
func mayChecksum(engine string) error {
	if _, err := exec.LookPath(checksumProgram); err != nil && engine == lab.MariaDB {
		return errors.New("resilver scan is measured beside " + checksumProgram + ", which is not installed; run as root: apt-get install percona-toolkit")
	}
	return nil
}

// checksumTool prepares the program, which finds the replicas in a table. It enters all servers
// by their sockets, as the lab itself does.
func (s *site) checksumTool(ctx context.Context) (comparison, error) {
	me, err := user.Current()
	if err != nil {
		return comparison{}, fmt.Errorf("look up the current user: %w", err)
	}
	dsn := func(n *lab.Node) string { return fmt.Sprintf("S=%s,u=%s", n.Socket, me.Username) }
	err = s.primary.SQL(ctx, "CREATE DATABASE percona",
		"CREATE TABLE percona.dsns (id INT NOT NULL PRIMARY KEY AUTO_INCREMENT, parent_id INT, dsn VARCHAR(255) NOT NULL)",
		fmt.Sprintf("INSERT INTO percona.dsns (dsn) VALUES ('%s'), ('%s')", dsn(s.replica), dsn(s.donor)))
	return comparison{byTool, checksumProgram, me.Username, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, compareDeadline)
		defer cancel()
		cmd := exec.CommandContext(ctx, checksumProgram, "--databases=lab", "--no-version-check", "--no-check-binlog-format",
			"--recursion-method=dsn="+dsn(s.primary)+",D=percona,t=dsns", dsn(s.primary))
		cmd.Env = append(os.Environ(), "HOME="+s.area) // without the user's option files
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", checksumProgram, err, lastWords(out))
		}
		return nil
	}}, err
}
