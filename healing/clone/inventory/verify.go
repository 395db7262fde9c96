package inventory

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/sys/asuser"
)

// ErrMismatch means that a clone's files are not those that the donor had.
var ErrMismatch = errors.New("the clone's tables differ from the donor's")

// RemoveDroppedTables removes from an unpacked clone the files of tables that were copied, and then dropped, renamed or
// converted on the donor. It leaves InnoDB's files to the tool's --prepare. Call it before that, or the Aria log would
// be applied to these files.
func (inv *Inventory) RemoveDroppedTables(clone *asuser.Dir) error {
	files, err := listClone(clone)
	if err != nil {
		return err
	}

	for schema, names := range files {
		for _, name := range names {
			if filepath.Ext(name) == tablespaceExt || inv.has(schema, name) {
				continue
			}
			if err := asuser.With(clone.Join(schema), func(dir *asuser.Dir) error { return dir.Remove(name) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// Verify returns [ErrMismatch] unless a prepared clone has the donor's schemas and table files. If it has, Verify
// removes the inventory and the directories of dropped schemas from it. Those were needed until now, because --prepare
// moves renamed tablespaces out of them.
func (inv *Inventory) Verify(clone *asuser.Dir) error {
	files, err := listClone(clone)
	if err != nil {
		return err
	}
	if problems := inv.differences(&Inventory{Files: files}); len(problems) > 0 {
		return fmt.Errorf("%w: %s", ErrMismatch, model.AbbreviateList(problems))
	}

	for schema := range files {
		if _, exists := inv.Files[schema]; !exists {
			if err := clone.Remove(schema); err != nil {
				return err
			}
		}
	}
	return clone.Remove(fileName)
}

func listClone(clone *asuser.Dir) (files map[string][]string, err error) {
	err = asuser.RunAs(clone.Uid, clone.Gid, func() error {
		files, err = listFiles(clone.Path, nil)
		return err
	})
	return files, err
}

// differences describes the files that the clone lacks, and the tablespaces that only the clone has. Such a tablespace
// is a table that the tool failed to rename or drop.
func (inv *Inventory) differences(clone *Inventory) []string {
	var problems []string
	for schema, names := range inv.Files {
		for _, name := range inv.requiredFiles(schema, names) {
			if !clone.has(schema, name) {
				problems = append(problems, schema+"/"+name+" is missing")
			}
		}
	}

	for schema, names := range clone.Files {
		for _, name := range names {
			stem, isTablespace := strings.CutSuffix(name, tablespaceExt)
			isOnDonor := inv.has(schema, name) || inv.has(schema, stem+linkExt)
			if isTablespace && !isOnDonor && !isTransient(name) {
				problems = append(problems, schema+"/"+name+" is left over")
			}
		}
	}

	slices.Sort(problems)
	return problems
}

// requiredFiles returns the files that a clone needs for the given files of a schema. Data without a definition is no
// table, and the tool may skip it.
func (inv *Inventory) requiredFiles(schema string, names []string) []string {
	var required []string
	for _, name := range names {
		isMetadata := slices.Contains(metadataExts, filepath.Ext(name))
		if isMetadata || inv.has(schema, schemadir.TableOf(name)+definitionExt) && !isTransient(name) {
			required = append(required, name)
		}
		if stem, isLink := strings.CutSuffix(name, linkExt); isLink {
			required = append(required, stem+tablespaceExt)
		}
	}
	return required
}

// isTransient reports whether a running ALTER TABLE may create or remove such a file although DDL is blocked. That
// holds for a partition that it is building, and for the tables of a full-text index.
func isTransient(name string) bool {
	return strings.HasPrefix(name, "FTS_") || strings.Contains(name, "#TMP#")
}
