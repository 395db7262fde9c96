//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
)

var pageCompression = map[string]string{lab.MySQL: "COMPRESSION = 'zlib'", lab.MariaDB: "PAGE_COMPRESSED = 1"}

// settingsProbes each return one value that depends on a server setting, which the binary log does not carry.
var settingsProbes = map[string]string{
	"time zone":      "SELECT GROUP_CONCAT(at ORDER BY id) FROM shop.visits",
	"MyISAM words":   "SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.pages WHERE MATCH (body) AGAINST ('ox about walrus' IN BOOLEAN MODE)",
	"InnoDB words":   "SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.notes WHERE MATCH (body) AGAINST ('ox about walrus' IN BOOLEAN MODE)",
	"division":       "SELECT GROUP_CONCAT(third ORDER BY id) FROM shop.notes",
	"row format":     "SELECT ROW_FORMAT FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = 'visits'",
	"sparse content": "SELECT SUM(CRC32(body)) FROM shop.packed",
}

// TestRestoreOnBareHost restores a cluster whose servers have another time zone than the host, and unusual options.
func TestRestoreOnBareHost(t *testing.T) { onEngines(t, restoreOnBareHost) }

func restoreOnBareHost(t *testing.T, engine string) {
	stopwords, err := os.CreateTemp("/tmp", "stopwords")
	must(t, err)
	defer os.Remove(stopwords.Name())
	_, err = stopwords.WriteString("walrus\n")
	must(t, err)
	must(t, stopwords.Chmod(0o644))
	must(t, stopwords.Close())

	c := upForPointInTime(t, lab.Options{Engine: engine, TimeZone: "Europe/Berlin", MysqldOptions: []string{
		"ft_min_word_len=2", "ft_stopword_file=" + stopwords.Name(), "innodb_ft_min_token_size=2", "innodb_ft_server_stopword_table=shop/stopwords",
		"div_precision_increment=9",
	}}, t.TempDir(), nil)
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)

	must(t, db1.ExecSQL(t.Context(), "USE shop",
		"CREATE TABLE stopwords (value VARCHAR(30) PRIMARY KEY)", "INSERT INTO stopwords VALUES ('walrus')",
		"CREATE TABLE packed (id INT PRIMARY KEY, body VARCHAR(4000)) "+pageCompression[engine],
		"INSERT INTO packed WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT i, REPEAT(i, 1000) FROM n",
		"SET GLOBAL innodb_default_row_format = COMPACT")) // only on the primary, which does not make the backup
	c.awaitReplicated(t)
	first := c.awaitWindowAfter(t, time.Time{}).Backups()[0].ID
	requireResult(t, db2, 0, nil, "backup", "--follow")
	must(t, os.RemoveAll(filepath.Join(c.store, first))) // so that the restore test has no choice

	must(t, db1.ExecSQL(t.Context(), "USE shop",
		"CREATE TABLE visits (id INT PRIMARY KEY, at TIMESTAMP NULL)",
		// Winter, summer, both sides of a change, and a summer under earlier rules.
		"INSERT INTO visits VALUES (1, '2026-01-15 12:00'), (2, '2026-07-15 12:00'), (3, '2026-03-29 01:59:59'), (4, '2026-03-29 03:00'), (5, '1990-10-15 12:00')",
		"ALTER TABLE visits MODIFY at DATETIME",
		"CREATE TABLE notes (id INT PRIMARY KEY, body TEXT, FULLTEXT (body))", "INSERT INTO notes VALUES (1, 'ox'), (2, 'about'), (3, 'walrus')",
		"ALTER TABLE notes ADD third DECIMAL(20, 12) AS (CAST(id / 3 AS CHAR)) STORED",
		"CREATE TABLE pages (id INT PRIMARY KEY, body TEXT, FULLTEXT (body)) ENGINE = MyISAM", "INSERT INTO pages SELECT id, body FROM notes"))
	want := map[string]string{}
	for name, query := range settingsProbes {
		want[name], err = db1.QueryValue(t.Context(), query)
		must(t, err)
	}
	compare := func(where string, value func(query string) string) {
		t.Helper()
		for name, query := range settingsProbes {
			if got := value(query); got != want[name] {
				t.Errorf("%s: %s: got %q, but the primary has %q", where, name, got, want[name])
			}
		}
	}

	// This key fits the nodes' option files, but not the row format that the backup has recorded.
	must(t, db1.ExecSQL(t.Context(), "SET GLOBAL innodb_default_row_format = DYNAMIC"))
	wideKey := c.commitAlone(t, "CREATE TABLE shop.wide (name VARCHAR(1000) CHARACTER SET latin1 PRIMARY KEY)")
	c.awaitWindowAfter(t, time.Time{})

	dir := filepath.Join(c.Dir, "restored")
	must(t, os.Rename(stopwords.Name(), stopwords.Name()+".away"))
	output, stop := serveRestored(t, c.Cluster, db3, "--to", dir, "--before", wideKey)
	must(t, os.Rename(stopwords.Name()+".away", stopwords.Name()))
	compare("--to", func(query string) string {
		lines := strings.Split(strings.TrimSpace(runPrinted(t, c.Cluster, dir, output, "Browse the data:", "client.cnf", fmt.Sprintf("client.cnf -N -e %q", query))), "\n")
		return lines[len(lines)-1]
	})
	stop()
	var packed unix.Stat_t
	must(t, unix.Stat(dir+"/shop/packed.ibd", &packed))
	if packed.Blocks*512 > packed.Size/2 {
		t.Errorf("the page-compressed table takes %d of its %d bytes", packed.Blocks*512, packed.Size)
	}

	if code, said := runResilver(t, db3, "backup", "test", "--follow"); code != 1 || !strings.Contains(said, "767") {
		t.Errorf("the restore test has not failed at the key that a bare host cannot create: exit code %d: %s", code, said)
	}
	awaitSettled(t, db3)

	// The MyISAM table holds up the rebuilds that follow on MySQL, so the test does not wait for the command.
	ctx, cancel := context.WithCancel(t.Context())
	var command sync.WaitGroup
	defer command.Wait()
	defer cancel()
	command.Go(func() { t.Log(db3.RunResilverOutput(ctx, "restore", "--cluster", "--before", wideKey, "--yes")) })
	must(t, c.WaitRecordedAsPrimary(t.Context(), db3, 3*time.Minute))
	compare("--cluster", func(query string) string {
		value, err := db3.QueryValue(t.Context(), query)
		must(t, err)
		return value
	})
}

// TestRestoreAcrossReleases restores a backup of release 0.6 with this one, and the other way round.
func TestRestoreAcrossReleases(t *testing.T) {
	old := buildRelease(t, "2d0ee6f2")
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithStore(t, lab.Options{Engine: engine, Binary: old}, t.TempDir(), nil)
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		must(t, db1.ExecSQL(t.Context(), "CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY) "+pageCompression[engine], "INSERT INTO shop.orders VALUES (1), (2)"))
		c.awaitReplicated(t)

		const warning = "does not record the primary's"
		restore := func(program, name string, warns bool) {
			t.Helper()
			output, stop := serveRestoredWith(t, program, c.Cluster, db3, "--to", filepath.Join(c.Dir, name))
			defer stop()
			said := runPrinted(t, c.Cluster, c.Dir, output, "Browse the data:", "client.cnf", "client.cnf -e 'SELECT GROUP_CONCAT(id) FROM shop.orders'")
			if !strings.Contains(said, "1,2") || strings.Contains(output, warning) != warns {
				t.Errorf("%s: the orders are %s; want a warning: %t", name, said, warns)
			}
		}
		requireResult(t, db2, 0, nil, "backup", "--follow")
		restore(binary, "old-by-new", true)

		restartWithBinary(t, db2, binary) // the primary cannot report its settings yet
		must(t, c.WaitAllHealthy(t.Context(), time.Minute))
		requireResult(t, db2, 0, nil, "backup", "--follow")
		restore(old, "new-by-old", false)
		restore(binary, "new-by-new", false)
	})
}
