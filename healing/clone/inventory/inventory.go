// Package inventory proves that a clone made by mariadb-backup has the donor's tables. MariaDB has no central
// dictionary: a table exists if its files do. So the donor lists those files while the backup blocks DDL, which is the
// state at the clone's GTID, and sends the list with the backup. The recipient compares the prepared clone with it.
// Start with inventory.go.
//
// It knows the names of files, and never reads a table. It may import only watchdog and config packages.
package inventory

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/sys/asuser"
)

const (
	// fileName is the inventory's name in the backup stream, and so in the unpacked clone.
	fileName = "resilver_inventory.json"
	// maxFileBytes allows for several million tables.
	maxFileBytes = 1 << 30
)

// Inventory describes a MariaDB datadir at a moment when DDL was blocked.
type Inventory struct {
	// Files maps each schema's directory to the sorted names of its table files.
	Files map[string][]string `json:"files"`
	// Changed lists the InnoDB tables that DDL touched during the backup. Only a server can tell whether the file with
	// such a table's name is its tablespace.
	Changed []model.TableName `json:"changed"`
}

// engineOf maps the extension of a data or index file to its engine, as ddl.log spells it. It has the engines other
// than InnoDB that mariadb-backup copies.
var engineOf = map[string]string{
	".MAD": "Aria", ".MAI": "Aria",
	".MYD": "MyISAM", ".MYI": "MyISAM",
	".MRG": "MRG_MyISAM",
	".ARM": "ARCHIVE", ".ARZ": "ARCHIVE",
	".CSM": "CSV", ".CSV": "CSV",
}

const (
	definitionExt = ".frm"
	tablespaceExt = ".ibd"
	linkExt       = ".isl" // names a tablespace outside the datadir; a clone has the tablespace beside the link
)

// metadataExts are the extensions of the files that define schemas, tables, views and triggers.
var metadataExts = []string{definitionExt, linkExt, ".par", ".opt", ".TRG", ".TRN"}

var (
	// tableFileName matches the files of a table and of its partitions. It does not match the #sql files of a running
	// ALTER TABLE, which a backup omits.
	tableFileName = regexp.MustCompile(`^[0-9A-Za-z_@][0-9A-Za-z_@#]*\.[A-Za-z]{3}$`)
)

// isTableFile reports whether a file of that name is one that mariadb-backup copies from a schema's directory.
func isTableFile(name string) bool {
	ext := filepath.Ext(name)
	isCopied := ext == tablespaceExt || engineOf[ext] != "" || slices.Contains(metadataExts, ext)
	return isCopied && tableFileName.MatchString(name)
}

// listFiles returns the table files of each schema in datadir, but for the directories in excluded. It follows symbolic
// links, as the server does, so it must run with the permissions of the datadir's owner.
func listFiles(datadir string, excluded []string) (map[string][]string, error) {
	entries, err := os.ReadDir(datadir)
	if err != nil {
		return nil, err
	}

	files := map[string][]string{}
	for _, entry := range entries {
		dir := filepath.Join(datadir, entry.Name())
		if !schemadir.IsEncoded(entry.Name()) || slices.Contains(excluded, entry.Name()) {
			continue
		}
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			continue
		}

		dirEntries, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue // the schema was just dropped
		}
		if err != nil {
			return nil, err
		}
		names := []string{}
		for _, file := range dirEntries {
			if !file.IsDir() && isTableFile(file.Name()) {
				names = append(names, file.Name())
			}
		}
		files[entry.Name()] = names
	}
	return files, nil
}

// has reports whether the inventory lists the file.
func (inv *Inventory) has(schema, file string) bool {
	_, found := slices.BinarySearch(inv.Files[schema], file)
	return found
}

// StreamFile returns the inventory as one file in the xbstream format, for appending to a backup. A recipient that does
// not know the file unpacks it like any other, and mysqld ignores it.
func (inv *Inventory) StreamFile() ([]byte, error) {
	data, err := json.Marshal(inv)
	if err != nil {
		return nil, err
	}

	header := func(kind byte) []byte {
		b := append([]byte("XBSTCK01\x00"), kind)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(fileName)))
		return append(b, fileName...)
	}
	payloadHeader := binary.LittleEndian.AppendUint64(header('P'), uint64(len(data)))
	payloadHeader = binary.LittleEndian.AppendUint64(payloadHeader, 0) // the offset
	payloadHeader = binary.LittleEndian.AppendUint32(payloadHeader, crc32.ChecksumIEEE(data))
	return slices.Concat(payloadHeader, data, header('E')), nil
}

// Read returns the inventory in an unpacked clone. It returns nil if the donor sent none, as release 0.6 does not.
func Read(clone *asuser.Dir) (*Inventory, error) {
	data, err := clone.Read(fileName, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	var inv Inventory
	if err == nil {
		err = json.Unmarshal(data, &inv)
	}
	if err != nil {
		return nil, fmt.Errorf("read the donor's list of tables: %w", err)
	}
	return &inv, nil
}
