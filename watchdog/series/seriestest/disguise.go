package seriestest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"regexp"
	"strings"

	"github.com/go-sql-driver/mysql"
)

// The version that a disguised server is taken for.
const oldVersion, oldNumber = "8.0.42", 80042

// forward is what a new MySQL is told in the place of what only an old one knows.
var forward = strings.NewReplacer(
	"VERSION()", "'"+oldVersion+"'",
	"SHOW MASTER STATUS", "SHOW BINARY LOG STATUS", "RESET MASTER", "RESET BINARY LOGS AND GTIDS", "DISABLE ON SLAVE", "DISABLE ON REPLICA",
	"SET_USER_ID", "SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER",
)

// back is what an old one would have said.
var back = strings.NewReplacer("SET_ANY_DEFINER", "SET_USER_ID")

// conn is a connection to a MySQL that is taken for an older one: it refuses what the
// table says that one does not know, and understands what the new one has forgotten.
type conn struct{ driver.Conn }

// Options are lines of an option file by which a MySQL that is to be disguised does what
// an old one does: it keeps what foreign keys change out of its log. There are none
// without the build tag mysql80.
func Options() []string {
	if !disguised {
		return nil
	}
	return []string{"loose_innodb_native_foreign_keys=ON"}
}

// Open prepares the sessions of a test, or of the lab. With the build tag mysql80 they are
// disguised as the product's are.
func Open(conf *mysql.Config) (*sql.DB, error) {
	c, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, err
	}
	if disguised {
		c = connector{c}
	}
	return sql.OpenDB(c), nil
}

type connector struct{ driver.Connector }

// Connect makes a disguised connection.
func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	made, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return Disguise(made), nil
}

// Disguise makes a connection to a MySQL 9.7 look like one to MySQL 8.0.42, as far as
// statements go. One to a real 8.0, or to MariaDB, stays as it is.
func Disguise(c driver.Conn) driver.Conn {
	rows, err := c.(driver.QueryerContext).QueryContext(context.Background(), "SELECT VERSION()", nil)
	if err != nil {
		return c // and says so when it is asked again
	}
	defer func() { _ = rows.Close() }()
	cells := make([]driver.Value, 1)
	if rows.Next(cells) != nil {
		return c
	}
	if version := fmt.Sprintf("%s", cells[0]); strings.Contains(version, "MariaDB") || strings.HasPrefix(version, "8.0.") {
		return c
	}
	return conn{c}
}

// tagged finds a GTID with a tag, and the wish for one.
var tagged = regexp.MustCompile(`(?i)(-[0-9a-f]{12}(:[0-9-]+)*|'AUTOMATIC):[a-z_]`)

// say refuses a statement as an old server would.
func say(text string, args []driver.NamedValue) (string, error) {
	if unknown := Newer(oldNumber, text); len(unknown) > 0 {
		return "", &mysql.MySQLError{Number: 1064, Message: oldVersion + " does not know " + unknown[0] + " in: " + text}
	}
	if strings.Contains(strings.ToLower(text), "gtid") {
		if tag := tagged.FindString(fmt.Sprint(text, args)); tag != "" {
			return "", &mysql.MySQLError{Number: 1231, Message: oldVersion + " does not know tags, as at " + tag + " in: " + text}
		}
	}
	return forward.Replace(text), nil
}

// ExecContext runs a statement without an answer.
func (c conn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	text, err := say(text, args)
	if err != nil {
		return nil, err
	}
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, text, args)
}

// QueryContext runs one with an answer.
func (c conn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	said, err := say(text, args)
	if err != nil {
		return nil, err
	}
	rows, err := c.Conn.(driver.QueryerContext).QueryContext(ctx, said, args)
	if err != nil || text != "SHOW GRANTS" && text != "SHOW PRIVILEGES" {
		return rows, err
	}
	return grants{rows}, nil
}

// grants are lines of SHOW GRANTS or SHOW PRIVILEGES, with the old names of rights.
type grants struct{ driver.Rows }

// Next reads a line.
func (g grants) Next(cells []driver.Value) error {
	err := g.Rows.Next(cells)
	for i, cell := range cells {
		if text, ok := cell.([]byte); ok && err == nil {
			cells[i] = []byte(back.Replace(string(text)))
		}
	}
	return err
}

// CheckNamedValue, ResetSession, IsValid and Ping are the driver's own.
func (c conn) CheckNamedValue(v *driver.NamedValue) error {
	return c.Conn.(driver.NamedValueChecker).CheckNamedValue(v)
}

// ResetSession is described at CheckNamedValue.
func (c conn) ResetSession(ctx context.Context) error {
	return c.Conn.(driver.SessionResetter).ResetSession(ctx)
}

// IsValid is described at CheckNamedValue.
func (c conn) IsValid() bool { return c.Conn.(driver.Validator).IsValid() }

// Ping is described at CheckNamedValue.
func (c conn) Ping(ctx context.Context) error { return c.Conn.(driver.Pinger).Ping(ctx) }
