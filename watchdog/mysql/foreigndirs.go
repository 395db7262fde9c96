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

	isForeign := map[string]bool{}
	for _, object := range objects {
		// The prefix marks the name of a directory that is not validly encoded. Any other name that needs encoding
		// differs from its directory's, which only the server would have created.
		dir, isVerbatim := strings.CutPrefix(object.Schema, "#mysql50#")
		if object.Kind == "schema" && (isVerbatim || schemadir.IsEncoded(dir)) {
			isForeign[object.Schema] = schemadir.IsForeign(filepath.Join(datadir, dir))
		}
	}

	kindsInFiles := []string{"schema", "table", "view", "sequence", "trigger"}
	return slices.DeleteFunc(objects, func(o Object) bool { return isForeign[o.Schema] && slices.Contains(kindsInFiles, o.Kind) }), nil
}
