//go:build simulation

package simulation

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// operatorPatience is how long an operator waits for a statement.
const operatorPatience = 30 * time.Second

var errHostDown = errors.New("the host is down")

// SQL runs statements as root in one session, until one fails.
func (n *Node) SQL(statements ...string) error {
	err := errHostDown
	if n.On() {
		n.Spawn([]string{"mysql"}, func(ctx context.Context) int {
			err = runStatements(ctx, n.socket(), statements)
			return 0
		}).Wait()
	}
	return err
}

func runStatements(ctx context.Context, socket string, statements []string) error {
	ctx, cancel := context.WithTimeout(ctx, operatorPatience)
	defer cancel()
	db := openDatabase("unix", socket, "root", "")
	defer db.Close()
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	for _, statement := range statements {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}

func openDatabase(network, address, user, password string) *sql.DB {
	config := mysql.NewConfig()
	config.Net, config.Addr, config.User, config.Passwd = network, address, user, password
	config.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(config)
	if err != nil {
		panic(err) // the configuration is fixed
	}
	return sql.OpenDB(connector)
}

// Resilver runs a command that talks to this node's sidecar, and returns its output. Both go to the trace.
func (n *Node) Resilver(args ...string) (string, error) {
	n.c.note("an operator runs `resilver %s` on %s", strings.Join(args, " "), n.Name)
	n.allowLoginsFor(args[0])
	defer n.allowLoginsFor(args[0])
	output, err := n.output(append(args, "--socket", n.adminSocket())...)
	for line := range strings.Lines(output) {
		n.c.trace.add(n.Name, "| %s", strings.TrimRight(line, "\n"))
	}
	n.c.checkNoSecret("the output of a command", output)
	return output, err
}

// run runs resilver, and returns its output as an error if it fails.
func (n *Node) run(args ...string) error {
	output, err := n.output(args...)
	if err != nil {
		return fmt.Errorf("resilver %s: %w: %s", strings.Join(args, " "), err, output)
	}
	return nil
}

func (n *Node) output(args ...string) (string, error) {
	if !n.On() {
		return "", errHostDown
	}
	var output bytes.Buffer
	p, err := n.Exec(append([]string{"resilver"}, args...), &output, &output)
	if err != nil {
		return "", err
	}
	if status := p.Wait(); status != 0 {
		err = fmt.Errorf("exit status %d", status)
	}
	return output.String(), err
}

// ReplicateFrom configures and starts replication, as a DBA does.
func (n *Node) ReplicateFrom(source *Node) error {
	c := n.c
	change := fmt.Sprintf(c.Say("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '%s', SOURCE_PORT = %d, SOURCE_USER = '%s', SOURCE_PASSWORD = '%s', "),
		source.Addr, sqlPort, replicationAccount, replicationPassword)
	change += c.byEngine("SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1", "MASTER_USE_GTID = slave_pos")
	if c.ConnectRetry > 0 {
		change += fmt.Sprint(c.Say(", SOURCE_CONNECT_RETRY = "), c.ConnectRetry.Seconds())
	}
	return n.SQL(c.Say("STOP REPLICA"), change, c.Say("START REPLICA"))
}

// applySettings sets a delay and a filter, which must then survive.
func (n *Node) applySettings(settings ReplicaSettings) error {
	if settings == (ReplicaSettings{}) {
		return nil
	}
	c := n.c
	statements := []string{c.Say("STOP REPLICA"), fmt.Sprint(c.Say("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = "), settings.Delay.Seconds())}
	if settings.Filter {
		statements = append(statements, c.byEngine(
			"CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (shop.ignored) FOR CHANNEL ''",
			"SET GLOBAL replicate_ignore_table = 'shop.ignored'"))
	}
	if err := n.SQL(statements...); err != nil {
		return err
	}
	n.intent.ReplicaSettings = settings
	return n.SQL(c.Say("START REPLICA"))
}

// changeLocally runs a statement on this server only, and leaves no GTID.
func (n *Node) changeLocally(statement string) error {
	return n.despiteReadOnly("SET sql_log_bin = 0", statement)
}

// despiteReadOnly runs statements as root. It lifts super_read_only for them, but not read_only.
func (n *Node) despiteReadOnly(statements ...string) error {
	if st, _ := n.Server(); !st.SuperReadOnly {
		return n.SQL(statements...)
	}
	n.operatorSetReadOnly = true
	return n.SQL(slices.Concat([]string{"SET GLOBAL super_read_only = OFF"}, statements, []string{"SET GLOBAL super_read_only = ON"})...)
}

func seconds(d time.Duration) string { return fmt.Sprint(d.Seconds()) }
