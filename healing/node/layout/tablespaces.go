package layout

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
)

// CheckTablespaceDirs wants each directory where MySQL looks for tablespaces, or
// neither the copy nor what comes by replication later could use it. MariaDB
// has no such list.
func CheckTablespaceDirs(flavor string, paths map[string]string, wanted []string) error {
	if flavor != "mysql" {
		return nil
	}
	dirs := append(strings.Split(paths["innodb_directories"], ";"), paths["innodb_undo_directory"], paths["innodb_data_home_dir"])
	for _, path := range wanted {
		if !slices.ContainsFunc(dirs, func(dir string) bool {
			dir = strings.Trim(strings.TrimSpace(dir), `"'`)
			return filepath.IsAbs(dir) && strings.HasPrefix(path, strings.TrimSuffix(filepath.Clean(dir), "/")+"/")
		}) {
			return &datadir.LayoutError{Reason: fmt.Sprintf("%s is outside the directories in the recipient's innodb_directories", path)}
		}
	}
	return nil
}
