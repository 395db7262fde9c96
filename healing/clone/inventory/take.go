package inventory

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/sys/safefile"
)

// mariadb-backup copies most tables before it blocks DDL. It follows InnoDB's DDL by tablespace id. For the other
// engines, and for DROP DATABASE, it replays the server's ddl.log on the backup, by file name. That replay loses files
// when a name is reused: it removes a schema that was dropped and created again, and renames tables that it had copied
// under their new names. It also skips names that need encoding, and stops at the first EXCHANGE PARTITION. It reports
// none of this (read in the source of 10.11.19).
//
// So the log is replaced, after the server has closed it and before the tool reads it. The new log only makes the tool
// copy the changed tables again, in their final state. The recipient removes what no longer exists.

const ddlLogName = "ddl.log"

// Backup follows one run of mariadb-backup. Its methods must run with the permissions of the datadir's owner.
type Backup struct {
	Datadir    string
	Excluded   []string  // the datadir's directories that the tool skips
	ExcludedAt time.Time // when Excluded was chosen
	// Decode converts names from the server's file name encoding.
	Decode func(names []string) ([]string, error)

	started  time.Time
	ariaLSNs map[string]ariaLSN // by table, at the start
}

// Begin notes the state of the datadir. Call it before the tool starts.
func (b *Backup) Begin() error {
	b.started = time.Now()
	files, err := listFiles(b.Datadir, b.Excluded)
	if err != nil {
		return err
	}

	b.ariaLSNs = map[string]ariaLSN{}
	for _, t := range (&Inventory{Files: files}).tables() {
		if t.engine == "Aria" && !t.partitioned {
			b.ariaLSNs[t.path()], _ = b.creationLSN(t) // if DDL is replacing the file, the table counts as changed
		}
	}
	return nil
}

// table is a table in the datadir. Its names are encoded.
type table struct {
	schema, name  string
	engine        string // "" unless it is one of engineOf
	partitioned   bool
	dataFiles     []string // that engine's files
	hasTablespace bool     // it is an InnoDB table with files of its own
}

func (t table) path() string { return t.schema + "/" + t.name }

// Take returns the datadir's inventory, and replaces ddl.log. Call it when the server has begun to block DDL, and
// before the tool learns that.
func (b *Backup) Take() (*Inventory, error) {
	if err := b.checkExcluded(); err != nil {
		return nil, err
	}
	files, err := listFiles(b.Datadir, b.Excluded)
	if err != nil {
		return nil, err
	}
	inv := &Inventory{Files: files}

	logPath := filepath.Join(b.Datadir, ddlLogName)
	log, err := safefile.ReadFile(logPath, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return inv, nil // the server writes no log, and its tool blocks DDL before it copies such tables
	}
	if err != nil {
		return nil, err
	}

	changed, err := b.changedTables(inv, tablesInLog(string(log)))
	if err != nil {
		return nil, err
	}
	names, err := b.decode(changed)
	if err != nil {
		return nil, err
	}
	for i, t := range changed {
		if t.hasTablespace {
			inv.Changed = append(inv.Changed, names[i])
		}
	}

	newLog, err := recopyLog(changed, names)
	if err != nil {
		return nil, err
	}
	return inv, replaceFile(logPath, newLog)
}

// replaceFile replaces a file that nothing reads meanwhile.
func replaceFile(path, text string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o660)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

// checkExcluded returns an error if DDL may have created a schema or table in a directory that the tool skips.
func (b *Backup) checkExcluded() error {
	for _, dir := range b.Excluded {
		if dir == "" {
			continue
		}

		entries, _ := os.ReadDir(filepath.Join(b.Datadir, dir)) // what this user cannot read, the server cannot use
		for _, entry := range entries {
			if filepath.Ext(entry.Name()) != definitionExt && entry.Name() != "db.opt" {
				continue
			}
			if info, err := entry.Info(); err == nil && changedSince(info, b.ExcludedAt) {
				return fmt.Errorf("%s/%s was created during the backup, which skips that directory because it held no schema; try again", dir, entry.Name())
			}
		}
	}
	return nil
}

// tables returns the inventory's tables and views, sorted by name.
func (inv *Inventory) tables() []table {
	byPath := map[string]table{}
	for schema, files := range inv.Files {
		for _, file := range files {
			key := table{schema: schema, name: schemadir.TableOf(file)}
			if !inv.has(schema, key.name+definitionExt) {
				continue
			}

			t, known := byPath[key.path()]
			if !known {
				t = key
			}
			ext := filepath.Ext(file)
			t.hasTablespace = t.hasTablespace || ext == tablespaceExt || ext == linkExt
			if engine := engineOf[ext]; engine != "" {
				t.engine = engine
				t.dataFiles = append(t.dataFiles, file)
				t.partitioned = strings.Contains(file, "#P#")
			}
			byPath[t.path()] = t
		}
	}
	return slices.SortedFunc(maps.Values(byPath), func(a, b table) int { return strings.Compare(a.path(), b.path()) })
}

// decode returns the names that the tables have in SQL.
func (b *Backup) decode(tables []table) ([]model.TableName, error) {
	var encoded []string
	for _, t := range tables {
		encoded = append(encoded, t.schema, t.name)
	}
	decoded, err := b.Decode(encoded)
	if err != nil {
		return nil, err
	}

	var names []model.TableName
	for pair := range slices.Chunk(decoded, 2) {
		names = append(names, model.TableName{Schema: pair[0], Table: pair[1]})
	}
	return names, nil
}

// recopyLog returns a ddl.log that makes the tool copy the tables again, unless InnoDB stores them. names holds their
// names in SQL, which the tool expects although the server writes encoded ones.
//
// The log first removes the tables' files from the backup. The tool ignores a failure in the replay, and a table that
// it did not copy again is then missing, which the recipient notices, instead of outdated. mbstream also refuses to
// replace a file with an empty one. Only the entry for a dropped schema removes a given path, and it accepts a file's.
func recopyLog(tables []table, names []model.TableName) (string, error) {
	const id = "changed" // the tool copies a table unless it already has the version with this id
	line := func(fields ...string) string { return "-\t" + strings.Join(fields, "\t") + "\t" + id + "\n" }

	var removals, copies strings.Builder
	for i, t := range tables {
		if t.engine == "" {
			continue
		}
		if strings.ContainsAny(names[i].String(), "\t\n") {
			return "", fmt.Errorf("DDL changed the %s table %q during the backup, and mariadb-backup cannot copy a table again "+
				"whose name has a tab or newline: rename the table", t.engine, names[i])
		}

		for _, file := range t.dataFiles {
			removals.WriteString(line("DROP", "DATABASE", "0", t.schema+"/"+file, ""))
		}
		partitioned := "0"
		if t.partitioned {
			partitioned = "1"
		}
		copies.WriteString(line("CREATE", t.engine, partitioned, names[i].Schema, names[i].Table))
	}
	return removals.String() + copies.String(), nil
}
