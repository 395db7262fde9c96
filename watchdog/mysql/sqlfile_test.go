package mysql

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"resilver/config/quote"
	"resilver/config/quote/quotetest"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

func TestSQLFilesRestoreHostileNamesSafely(t *testing.T) {
	testtier.Integration(t)
	n := startScratchServer(t, "files", "--event-scheduler=OFF")
	path, err := filepath.Abs("../../.servers/mysql/bin/mysql")
	if found, wrong := exec.LookPath("mysql"); wrong == nil {
		path, err = found, nil
	}
	if err != nil {
		t.Fatal(err)
	}
	n.testSQLFilesRoundTrip(t, path)
}

func TestMariaDBSQLFilesRestoreHostileNamesSafely(t *testing.T) {
	n := mariaNode(t, "files", 3, "skip_networking=ON")
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	path, _, err := mariaProgram("mariadb")
	if err != nil {
		t.Fatal(err)
	}
	n.testSQLFilesRoundTrip(t, path)
}

// testSQLFilesRoundTrip creates objects and rows whose names and values look like commands for the server or its
// client. The SQL files must restore them unchanged, and run nothing else. A stored program that the client would
// misread is left to the operator.
func (n *node) testSQLFilesRoundTrip(t *testing.T, client string) {
	n.mustExec(t, "CREATE USER 'w\\\\x'@'%' IDENTIFIED BY 'white'")
	mark := filepath.Join(n.dir, "touched")
	var schemas []string
	for _, name := range slices.Concat(quotetest.HostileStrings(), []string{
		"a\\\nb", "a\\", "\\! touch touched", "x\n\\! touch touched\ny", "x\nsystem touch touched\ny", "x\ndelimiter //\ny", "// y", "`", "``; x", "a\r\nb", "\r", "--\x01 y", "select", "'", "\x1a",
	}) {
		if strings.ContainsFunc(name, func(r rune) bool { return r == utf8.RuneError || r > 0xffff }) {
			continue // servers replace these characters
		}
		q, text := quote.Identifier(name), quote.Literal(name)
		if _, err := n.root.Exec("CREATE DATABASE " + q); err != nil {
			t.Logf("no schema can have the name %q: %v", name, err)
			continue
		}
		schemas = append(schemas, name)
		n.mustExec(t, "CREATE TABLE "+q+"."+q+" ("+q+" VARBINARY(200) DEFAULT "+text+" COMMENT "+text+", id INT PRIMARY KEY, INDEX "+q+" ("+q+")) COMMENT "+text,
			"INSERT INTO "+q+"."+q+" VALUES ("+text+", 1), (NULL, 2)",
			"CREATE VIEW "+q+"."+quote.Identifier("v"+name)+" AS SELECT "+text+" AS seen FROM "+q+"."+q,
			"CREATE TRIGGER "+q+"."+q+" BEFORE INSERT ON "+q+"."+q+" FOR EACH ROW SET @x = "+text,
			"CREATE EVENT "+q+"."+q+" ON SCHEDULE EVERY 1 DAY DISABLE COMMENT "+text+" DO SET @x = "+text,
			"CREATE PROCEDURE "+q+"."+q+"() BEGIN SELECT "+text+"; SELECT 2 /* http://x */; END")
	}
	n.mustExec(t, "USE `db1`", "CREATE PROCEDURE db1.ends() SELECT 1 -- x", "CREATE PROCEDURE db1.commands() SELECT 1 delimiter ,\nsource ran\nFROM t",
		"CREATE PROCEDURE db1.hidden() SELECT 1 --\x01 \\! touch touched\n",
		"SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'", "CREATE PROCEDURE db1.modes() SELECT '\\', '; CREATE DATABASE injected; #'", "SET sql_mode = DEFAULT")
	objects, rows, byHand := n.dumpSQLFiles(t, schemas)
	before := n.listObjectsAndRows(t, schemas)
	for _, s := range schemas {
		n.mustExec(t, "DROP DATABASE "+quote.Identifier(s))
	}
	n.mustExec(t, "DROP USER 'w\\\\x'@'%'")
	if err := os.WriteFile(filepath.Join(n.dir, "ran"), []byte("CREATE DATABASE injected;\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{objects, rows} {
		cmd := asServerUser(exec.Command(client, "--no-defaults", "--socket="+n.socket, "--user=root"))
		cmd.Dir, cmd.Stdin = n.dir, strings.NewReader(text)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	}
	after := n.listObjectsAndRows(t, schemas)
	for _, one := range before {
		if !slices.Contains(after, one) && !slices.Contains(byHand, one) {
			t.Errorf("lost: %q", one)
		}
	}
	for _, one := range after {
		if !slices.Contains(before, one) {
			t.Errorf("new: %q", one)
		}
	}
	t.Logf("%d objects and rows, %d to be made by hand", len(before), len(byHand))
	if _, err := os.Stat(mark); err == nil {
		t.Error("a program was run")
	}
}

// dumpSQLFiles returns the SQL files for all objects and all rows, and the stored programs that appear only as
// comments.
func (n *node) dumpSQLFiles(t *testing.T, schemas []string) (objects, rows string, byHand []string) {
	t.Helper()
	all, err := n.server.Objects(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	m := repairTx{}
	for _, o := range InCreationOrder(all) {
		if !slices.Contains(schemas, o.Schema) && o.Schema != `w\x` {
			continue
		}
		text, err := n.server.ObjectDefinition(t.Context(), o)
		if err != nil {
			t.Errorf("%q: %v", o, err)
		}
		if strings.Contains(text, "-- run this manually") {
			byHand = append(byHand, o.String())
		}
		objects += quote.Comment(o.String()) + text + "\n"
		if o.Kind != "table" {
			continue
		}
		ch, err := inSession(t.Context(), n.server, func(ss *session) (c rangeDiff, err error) {
			defer ss.disconnect()
			if err := ss.beginSnapshot(t.Context()); err != nil {
				return c, err
			}
			if c.tableLayout, err = ss.readLayout(t.Context(), model.TableName{Schema: o.Schema, Table: o.Name}); err == nil {
				c.toRemove, err = ss.readRange(t.Context(), localChunkTimeout, c.tableLayout, nil, nil)
			}
			return c, err
		})
		if err != nil {
			t.Fatalf("%q: %v", o, err)
		}
		ch.toAdd = ch.toRemove
		m.diffs = append(m.diffs, ch)
	}
	if rows, err = m.script(); err != nil {
		t.Fatal(err)
	}
	return objects, RepairLogHeader + rows, byHand
}

// listObjectsAndRows describes the server's contents, with a line for each object and for each table's rows.
func (n *node) listObjectsAndRows(t *testing.T, schemas []string) (out []string) {
	t.Helper()
	objects, err := n.server.Objects(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects {
		out = append(out, o.String())
		if o.Kind != "table" || !slices.Contains(schemas, o.Schema) {
			continue
		}
		_, err := inSession(t.Context(), n.server, func(ss *session) (struct{}, error) {
			defer ss.disconnect()
			if err := ss.beginSnapshot(t.Context()); err != nil {
				return struct{}{}, err
			}
			l, err := ss.readLayout(t.Context(), model.TableName{Schema: o.Schema, Table: o.Name})
			if err != nil {
				return struct{}{}, err
			}
			rows, err := ss.readRange(t.Context(), localChunkTimeout, l, nil, nil)
			out = append(out, fmt.Sprintf("%q %s %q", o, l.columnSignature, rows))
			return struct{}{}, err
		})
		if err != nil {
			t.Fatalf("%q: %v", o, err)
		}
	}
	return out
}
