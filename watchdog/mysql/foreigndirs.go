package mysql

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/mysql/schemadir"
)

// SurveyDatadir finds the directories in a MariaDB datadir that are not schemas. It needs PROCESS, and takes long on a
// server with many tables. The result is empty on MySQL, which has its schemas in a dictionary.
func (s *Server) SurveyDatadir(ctx context.Context) (schemadir.Survey, error) {
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (schemadir.Survey, error) { return ss.surveyDatadir(ctx) })
}

func (ss *session) surveyDatadir(ctx context.Context) (schemadir.Survey, error) {
	const what = "look for directories that are not schemas"
	if ss.version.flavor != flavorMariaDB {
		return schemadir.Survey{}, nil
	}

	// Without the privilege, the dictionary would appear empty.
	if err := ss.requirePrivilege(ctx, "PROCESS"); err != nil {
		return schemadir.Survey{}, fmt.Errorf("%s: %w", what, err)
	}
	paths, err := ss.queryRow(ctx, what, "SELECT @@datadir AS datadir, @@ignore_db_dirs AS ignored")
	if err != nil {
		return schemadir.Survey{}, err
	}

	innodb := schemadir.Dictionary{ReadAt: time.Now(), Dirs: map[string]bool{}, SpaceIDs: map[uint32]bool{}}
	err = ss.queryEach(ctx, slowTimeout, what, "SELECT NAME AS name, SPACE AS id FROM information_schema.INNODB_SYS_TABLES", func(r *row) {
		dir, _, _ := strings.Cut(r.text("name"), "/")
		innodb.Dirs[dir] = true
		innodb.SpaceIDs[uint32(r.unsigned("id"))] = true
	})
	if err != nil {
		return schemadir.Survey{}, err
	}

	survey, err := schemadir.Take(paths.text("datadir"), splitSchemaList(paths.text("ignored")), innodb)
	if err != nil {
		return survey, fmt.Errorf("%s: %w", what, err)
	}
	return survey, nil
}

// SchemaCopies finds the directories in the datadir that have table files, but are not schemas. It needs PROCESS, and
// takes long on a server with many tables.
func (s *Server) SchemaCopies(ctx context.Context) (schemadir.Copies, error) {
	paths, err := s.PathVariables(ctx)
	if err != nil {
		return schemadir.Copies{}, err
	}

	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (schemadir.Copies, error) {
		if ss.version.flavor == flavorMariaDB {
			survey, err := ss.surveyDatadir(ctx)
			return schemadir.Copies{Names: survey.Copies}, err
		}

		datadir := filepath.Clean(paths["datadir"])
		catalog, err := ss.readCatalog(ctx, datadir)
		if err != nil {
			return schemadir.Copies{}, err
		}
		catalog.Paths = PathsFrom(datadir, paths)
		return schemadir.FindCopies(datadir, catalog)
	})
}

// PathsFrom returns the values of path variables as absolute paths. Relative ones start at the datadir.
func PathsFrom(datadir string, variables map[string]string) (paths []string) {
	for _, path := range variables {
		paths = append(paths, pathFrom(datadir, path))
	}
	return paths
}

func pathFrom(datadir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(datadir, path)
}

// readCatalog reads the schemas and tablespaces in MySQL's data dictionary.
func (ss *session) readCatalog(ctx context.Context, datadir string) (schemadir.Catalog, error) {
	const what = "look for directories that are not schemas"
	catalog := schemadir.Catalog{ReadAt: time.Now(), Tablespaces: map[uint32]string{}}

	// Without these privileges, real schemas would appear not to exist.
	if err := ss.requireListingPrivileges(ctx, what); err != nil {
		return catalog, err
	}
	if err := ss.requirePrivilege(ctx, "PROCESS"); err != nil {
		return catalog, fmt.Errorf("%s: %w", what, err)
	}
	lowerCase, err := ss.queryScalar(ctx, what, "SELECT @@GLOBAL.lower_case_table_names AS answer")
	if err != nil {
		return catalog, err
	}
	fold := strings.ToLower
	if lowerCase == "0" {
		fold = func(name string) string { return name }
	}

	// MySQL cannot decode a file name, so all characters beyond ASCII count as equal. That errs towards a schema.
	schemas := map[string]bool{}
	catalog.IsSchema = func(dir string) bool {
		return schemadir.IsEncoded(dir) && schemas[fold(innodbName(strings.TrimSuffix(dir, reservedNameSuffix)))]
	}
	err = ss.queryEach(ctx, slowTimeout, what, "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA", func(r *row) {
		schemas[fold(encodeName(r.text("name")))] = true
	})
	if err != nil {
		return catalog, err
	}

	const filesQuery = "SELECT FILE_ID AS id, FILE_NAME AS name FROM information_schema.FILES WHERE FILE_ID IS NOT NULL"
	err = ss.queryEach(ctx, slowTimeout, what, filesQuery, func(r *row) {
		catalog.Tablespaces[uint32(r.unsigned("id"))] = pathFrom(datadir, r.text("name"))
	})
	return catalog, err
}

// reservedNameSuffix ends the file name of a schema whose name Windows reserves, such as aux or con, on any system.
const reservedNameSuffix = "@@@"

// schemaDir returns the directory of a schema that MariaDB lists, or a name with "?" if that is not all ASCII.
func schemaDir(schema string) string {
	// The prefix marks the name of a directory that is not validly encoded.
	if dir, isVerbatim := strings.CutPrefix(schema, "#mysql50#"); isVerbatim {
		return dir
	}
	return encodeName(schema)
}

// withoutForeignDirs removes the objects that MariaDB derives from the files of a foreign directory. Routines and
// events stay, because they are stored in the mysql schema.
func (ss *session) withoutForeignDirs(ctx context.Context, objects []Object) ([]Object, error) {
	if ss.version.flavor != flavorMariaDB {
		return objects, nil
	}
	datadir, err := ss.queryScalar(ctx, "read datadir", "SELECT @@GLOBAL.datadir AS answer")
	if err != nil {
		return nil, err
	}

	survey, _ := ss.surveyDatadir(ctx) // after an error, a copy counts as a schema, as it does in a rebuild

	isForeign := map[string]bool{}
	for _, object := range objects {
		if object.Kind == "schema" {
			dir := schemaDir(object.Schema)
			isForeign[object.Schema] = slices.Contains(survey.Copies, dir) || schemadir.IsForeign(filepath.Join(datadir, dir))
		}
	}

	kindsInFiles := []string{"schema", "table", "view", "sequence", "trigger"}
	return slices.DeleteFunc(objects, func(o Object) bool { return isForeign[o.Schema] && slices.Contains(kindsInFiles, o.Kind) }), nil
}
