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

// The version that a disguised server poses as.
const oldVersion, oldNumber = "8.0.42", 80042

// oldToNewSyntax translates what only MySQL 8.0 knows for a newer server.
var oldToNewSyntax = strings.NewReplacer(
	"VERSION()", "'"+oldVersion+"'",
	"SHOW MASTER STATUS", "SHOW BINARY LOG STATUS", "RESET MASTER", "RESET BINARY LOGS AND GTIDS", "DISABLE ON SLAVE", "DISABLE ON REPLICA",
	"SET_USER_ID", "SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER",
)

// newToOldPrivileges translates a newer server's privileges to their names in 8.0.
var newToOldPrivileges = strings.NewReplacer("SET_ANY_DEFINER", "SET_USER_ID")

// conn is a connection to a MySQL that poses as 8.0. It rejects syntax that 8.0 lacks according to words.txt, and
// accepts syntax that has since been removed.
type conn struct{ driver.Conn }

// Options returns the option file lines that a newer MySQL needs in order to pose as 8.0 in tests. With them, as on
// 8.0, the binary log omits changes that foreign keys cascade. Without the build tag mysql80, no server poses as 8.0,
// and the result is nil.
func Options() []string {
	if !disguised {
		return nil
	}
	return []string{"loose_innodb_native_foreign_keys=ON"}
}

// Open returns a connection pool for tests and test clusters. With the build tag mysql80, its connections make a newer
// MySQL appear as 8.0 (see [Disguise]), as resilver's own connections do with that tag.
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

// Connect opens a connection, and wraps it with [Disguise] so that a newer MySQL appears as 8.0.
func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	made, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return Disguise(made), nil
}

// Disguise makes a connection to MySQL 9.7 accept the same statements as MySQL 8.0.42. It returns a connection to a
// real 8.0 or to MariaDB unchanged.
func Disguise(c driver.Conn) driver.Conn {
	rows, err := c.(driver.QueryerContext).QueryContext(context.Background(), "SELECT VERSION()", nil)
	if err != nil {
		return c // the next statement reports the error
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

// taggedGTID matches a GTID with a tag, or a request to generate one.
var taggedGTID = regexp.MustCompile(`(?i)(-[0-9a-f]{12}(:[0-9-]+)*|'AUTOMATIC):[a-z_]`)

// translate returns a statement that was written for MySQL 8.0 in the syntax of the newer server that will run it. If
// the statement uses a keyword or a tagged GTID that 8.0 lacks, translate returns a MySQL error instead, as 8.0 would.
func translate(text string, args []driver.NamedValue) (string, error) {
	if unknown := NewerWords(oldNumber, text); len(unknown) > 0 {
		return "", &mysql.MySQLError{Number: 1064, Message: oldVersion + " does not know " + unknown[0] + " in: " + text}
	}
	if strings.Contains(strings.ToLower(text), "gtid") {
		if tag := taggedGTID.FindString(fmt.Sprint(text, args)); tag != "" {
			return "", &mysql.MySQLError{Number: 1231, Message: oldVersion + " does not know tags, as at " + tag + " in: " + text}
		}
	}
	return oldToNewSyntax.Replace(text), nil
}

// ExecContext executes a MySQL 8.0 statement on the newer server, after rewriting it in that server's syntax. It
// rejects syntax that 8.0 lacks.
func (c conn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	text, err := translate(text, args)
	if err != nil {
		return nil, err
	}
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, text, args)
}

// QueryContext runs a MySQL 8.0 query on the newer server, after rewriting it in that server's syntax. It rejects
// syntax that 8.0 lacks. In the results of SHOW GRANTS and SHOW PRIVILEGES, privileges get their 8.0 names.
func (c conn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	translated, err := translate(text, args)
	if err != nil {
		return nil, err
	}
	rows, err := c.Conn.(driver.QueryerContext).QueryContext(ctx, translated, args)
	if err != nil || text != "SHOW GRANTS" && text != "SHOW PRIVILEGES" {
		return rows, err
	}
	return grants{rows}, nil
}

// grants wraps the result of SHOW GRANTS or SHOW PRIVILEGES, and renames the privileges to those of 8.0.
type grants struct{ driver.Rows }

// Next reads the next row of SHOW GRANTS or SHOW PRIVILEGES. It gives privileges their MySQL 8.0 names, so that a newer
// server appears as 8.0 in tests.
func (g grants) Next(cells []driver.Value) error {
	err := g.Rows.Next(cells)
	for i, cell := range cells {
		if text, ok := cell.([]byte); ok && err == nil {
			cells[i] = []byte(newToOldPrivileges.Replace(string(text)))
		}
	}
	return err
}

// CheckNamedValue delegates to the real driver.
func (c conn) CheckNamedValue(v *driver.NamedValue) error {
	return c.Conn.(driver.NamedValueChecker).CheckNamedValue(v)
}

// ResetSession delegates to the real driver.
func (c conn) ResetSession(ctx context.Context) error {
	return c.Conn.(driver.SessionResetter).ResetSession(ctx)
}

// IsValid delegates to the real driver.
func (c conn) IsValid() bool { return c.Conn.(driver.Validator).IsValid() }

// Ping delegates to the real driver.
func (c conn) Ping(ctx context.Context) error { return c.Conn.(driver.Pinger).Ping(ctx) }
